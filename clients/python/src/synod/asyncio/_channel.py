"""A channel on a transport of the event loop."""

import asyncio
import contextlib
import math
import time
from typing import cast

from .._channel import ENDED, READ_BYTES, Call, Channel, Failure
from .._dial import Link


class TaskChannel(Channel, asyncio.BufferedProtocol):
    """It reads into a buffer of its own. A plain `asyncio.Protocol` would allocate 256 KiB for each read."""

    def __init__(self, link: Link, node: int) -> None:
        super().__init__(link, node)
        self._scratch = memoryview(bytearray(READ_BYTES))
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._outbox: list[bytes] = []
        # One timer serves all calls, because setting one costs a good part of a call's CPU time.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = math.inf

    def is_usable(self) -> bool:
        return self._loop is asyncio.get_running_loop() and super().is_usable()

    async def wait(self, call: Call, until: float) -> None:
        if call.answers or call.failure:
            return
        if until <= time.monotonic():
            for _ in range(2):  # the loop runs a ready task before it delivers what it has just polled
                await asyncio.sleep(0)
            return

        if until < self._timer_due:
            self._set_timer(min(until, self._check_due()))
        call.until = until
        call.waiter = self._loop.create_future()
        await call.waiter

    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport and not self.failure else 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._scratch

    def buffer_updated(self, nbytes: int) -> None:
        try:
            self._on_bytes(self._scratch[:nbytes].tobytes())
        except OSError as error:
            self.fail(Failure("network", str(error)))

    def eof_received(self) -> None:
        self.fail(ENDED)

    def connection_lost(self, exc: Exception | None) -> None:
        self.fail(Failure("network", str(exc)) if exc else ENDED)

    def _write(self, data: bytes) -> None:
        """The frames of one iteration of the loop share a system call. A lone call does not wait for others."""
        self._outbox.append(data)
        if len(self._calls) <= 1:
            self._flush()
        elif len(self._outbox) == 1:
            self._loop.call_soon(self._flush)
        if not self._timer:
            self._set_timer(self._check_due())

    def _flush(self) -> None:
        data = b"".join(self._outbox)
        self._outbox.clear()
        try:
            if data and self._transport and not self._transport.is_closing():
                self._transport.write(self._link.tls.encrypt(data) if self._link.tls else data)
        except OSError as error:
            self.fail(Failure("network", str(error)))

    def _wake(self, call: Call) -> None:
        call.until = math.inf
        if call.waiter and not call.waiter.done():
            call.waiter.set_result(None)

    def _disconnect(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._set_timer(math.inf)
            if self._transport:
                self._transport.abort()  # its `close` would wait until a silent node has read everything

    def _set_timer(self, due: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_due = math.inf if self.failure else due
        is_needed = self._timer_due < math.inf
        self._timer = self._loop.call_later(due - time.monotonic(), self._on_timer) if is_needed else None

    def _on_timer(self) -> None:
        if not self._calls:
            return self._set_timer(math.inf)

        self._check_node()
        now = time.monotonic()
        due = self._check_due()
        for call in self._calls.values():
            if call.until <= now:
                self._wake(call)
            elif call.until < due:
                due = call.until
        self._set_timer(due)
