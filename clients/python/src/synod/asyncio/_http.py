"""HTTP on a transport of the event loop."""

import asyncio
import contextlib
import math
import ssl
from collections.abc import Callable
from typing import cast

from .._pool import is_readable
from .._settings import Node
from .._wire import EndOfStreamError, Parser

# Beyond this, a watch with a slow consumer leaves its events to the node.
BUFFER_BYTES_MAX = 1 << 18


class Connection(asyncio.BufferedProtocol):
    """`scratch` receives each read. A plain `asyncio.Protocol` would allocate 256 KiB for it."""

    def __init__(self, node: Node, tls: ssl.SSLContext | None, scratch: memoryview) -> None:
        self.node = node
        self.tls = tls
        self.buffer = bytearray()
        self._scratch = scratch
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._is_paused = False
        self._error: Exception | None = None  # why the connection has ended
        self._waiter: asyncio.Future[None] | None = None
        self._waits_until = 0.0
        # One timer serves many waits, because setting one costs a good part of a call's CPU time.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = math.inf

    async def open(self, address: str) -> None:
        """Runs in a task of its own. `wait` reports the result."""
        tls = self.tls if self.node.has_tls else None
        name = self.node.host.rstrip(".") if tls else None
        try:
            await self._loop.create_connection(lambda: self, address, self.node.port, ssl=tls, server_hostname=name)
        except (OSError, TypeError, ValueError) as error:
            self._error = error
        self._wake(self._error)

    def send(self, data: bytes) -> None:
        if self._transport and not self._transport.is_closing():
            self._transport.write(data)

    def wait(self, timeout: float) -> asyncio.Future[None]:
        """Waits until the connection opens, or its buffer grows. With a timeout of 0, the loop polls it once."""
        if self._error:
            raise self._error
        if self._is_paused and (transport := self._open_transport()):
            self._is_paused = False
            transport.resume_reading()
        self._waits_until = self._loop.time() + timeout
        if self._waits_until < self._timer_due:
            self._set_timer(self._waits_until)
        self._waiter = self._loop.create_future()
        return self._waiter

    def is_ready(self) -> bool:
        """Whether the connection is open and has sent everything. A refusal can arrive before that."""
        transport = self._open_transport()
        return bool(transport and not transport.get_write_buffer_size())

    def is_quiet(self) -> bool:
        # The loop may not have run since the node closed the connection.
        sock = self._transport and self._transport.get_extra_info("socket")
        return bool(sock and self.is_ready() and not self.buffer and not is_readable(sock.fileno()))

    def interrupt(self) -> None:
        self.close()

    def close(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            if self._transport:
                self._transport.abort()  # its `close` would wait until a silent node has read everything
            self.connection_lost(ConnectionAbortedError("the client has closed the connection"))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._scratch

    def buffer_updated(self, nbytes: int) -> None:
        self.buffer += self._scratch[:nbytes]
        if len(self.buffer) > BUFFER_BYTES_MAX and self._transport and not self._is_paused:
            self._is_paused = True
            self._transport.pause_reading()
        self._wake(None)

    def eof_received(self) -> None:
        self._error = self._error or EndOfStreamError()
        self._wake(self._error)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._error = self._error or exc or EndOfStreamError()
        self._set_timer(math.inf)
        self._wake(self._error)

    def _open_transport(self) -> asyncio.Transport | None:
        if self._error or not self._transport or self._transport.is_closing():
            return None
        return self._transport

    def _wake(self, error: Exception | None) -> None:
        if self._waiter is None or self._waiter.done():
            return
        if error:
            self._waiter.set_exception(error)
        else:
            self._waiter.set_result(None)

    def _set_timer(self, due: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_due = due
        self._timer = None if due == math.inf else self._loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        if self._waits_until > self._timer_due:
            self._set_timer(self._waits_until)
        else:
            self._set_timer(math.inf)
            self._wake(TimeoutError("timed out"))


class Response(Parser):
    """`on_close` learns whether the connection is reusable."""

    def __init__(self, connection: Connection, on_close: Callable[[Connection, bool], None]) -> None:
        super().__init__(connection.buffer)
        self._connection = connection
        self._on_close = on_close

    async def read(self, timeout: float) -> bytes:
        while (part := self.take_part()) is None:
            try:
                await self._connection.wait(timeout)
            except EndOfStreamError:
                return self.take_end()
        return part

    def interrupt(self) -> None:
        self._connection.interrupt()

    def close(self) -> None:
        self._on_close(self._connection, self.is_reusable() and self._connection.is_ready())
