"""The runtime of the blocking client. Its coroutines block, and never suspend."""

import _thread
import contextlib
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from queue import Empty, SimpleQueue
from typing import Any

from ._channel import ENDED, PING_FRAME, READ_BYTES, Call, Channel, Failure, is_ready
from ._dial import Link
from ._runtime import Job

# A thread that waits until it can write looks for its answer so often, since a refusal can come early.
WRITE_SLICE_SECONDS = 0.05
INTERRUPTED = Failure("network", "an exception has interrupted the connection's thread")


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that awaits only this runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a coroutine of the blocking client has suspended")


def sleep(bell: SimpleQueue[None], timeout: float) -> None:
    with contextlib.suppress(Empty):
        bell.get(timeout=max(timeout, 0) if timeout < threading.TIMEOUT_MAX else None)


class ThreadChannel(Channel):
    """A caller that finds no reader reads for all, and then passes that role on. So a lone caller needs no switch
    between threads, and a fork loses none. Nobody waits for the node while holding the mutex.
    """

    def __init__(self, link: Link, node: int) -> None:
        super().__init__(link, node)
        self._scratch = memoryview(bytearray(READ_BYTES))
        self._mutex = threading.RLock()
        self._outbox: deque[bytes] = deque()
        self._unsent = memoryview(b"")  # what the socket has not taken yet, after TLS
        self._sleepers: dict[Call, None] = {}
        self._reader: Call | None = None
        self._reading_thread = 0
        self._transferring_thread = 0

    def is_usable(self) -> bool:
        # A signal handler that has interrupted this thread would wait for itself, so it gets a new channel.
        return threading.get_ident() not in (self._reading_thread, self._transferring_thread) and super().is_usable()

    async def wait(self, call: Call, until: float) -> None:
        try:
            while self._enter(call):
                if self._reader is call:
                    self._read(until)
                elif self._unsent:
                    is_ready(self._link.socket.fileno(), WRITE_SLICE_SECONDS, reads=False, writes=True)
                    self._transfer(self._flush)
                else:
                    sleep(call.waiter, until - time.monotonic())
                if call.answers or time.monotonic() >= until:
                    break
            self._leave(call)
        except BaseException:  # unlike `finally`, this also covers a `KeyboardInterrupt` within `_leave`
            self._leave(call)
            raise

    def unsent_bytes(self) -> int:
        return len(self._unsent) + sum(map(len, self._outbox.copy()))

    def _enter(self, call: Call) -> bool:
        """Makes the caller the reader or a sleeper. Returns whether it must wait."""
        with self._mutex:
            if self._reader is None:
                self._reader = call
                self._reading_thread = threading.get_ident()
            elif self._reader is not call:
                call.waiter = call.waiter or SimpleQueue()
                self._sleepers[call] = None
            if not call.answers:  # an interrupt can take a call off the channel before it has an outcome
                call.failure = call.failure or self.failure
            return not (call.answers or call.failure)

    def _leave(self, call: Call) -> None:
        with self._mutex:
            self._sleepers.pop(call, None)
            if self._reader is call:
                self._reader = None
                self._reading_thread = 0
            if self._reader is None and self._sleepers:  # the newest sleeper will probably read for longest
                next(reversed(self._sleepers)).waiter.put(None)

    def _read(self, until: float) -> None:
        timeout = min(until, self._check_due()) - time.monotonic()
        is_ready(self._link.socket.fileno(), max(timeout, 0), writes=bool(self._unsent))
        self._transfer(self._receive)

    def _receive(self) -> None:
        # The node is judged only after a read, because nobody may have read for a long time.
        with contextlib.suppress(BlockingIOError):
            if not (count := self._link.socket.recv_into(self._scratch)):
                return self.fail(ENDED)
            self._on_bytes(self._scratch[:count].tobytes())
        self._check_node()

    def _write(self, data: bytes) -> None:
        self._outbox.append(data)
        self._transfer(self._flush)

    def _flush(self) -> None:
        while (self._unsent or self._outbox) and not self.failure:
            if not self._unsent:
                data = b"".join([self._outbox.popleft() for _ in range(len(self._outbox))])
                self._unsent = memoryview(self._link.tls.encrypt(data) if self._link.tls else data)
            try:
                self._unsent = self._unsent[self._link.socket.send(self._unsent) :] or memoryview(b"")
            except BlockingIOError:
                return

    def _transfer(self, step: Callable[[], None]) -> None:
        with self._mutex:
            if self._transferring_thread or self.failure:  # this thread's outer transfer empties the outbox
                return
            try:
                self._transferring_thread = threading.get_ident()
                step()
                if self._unsent or self._outbox:
                    self._flush()
            except BaseException as error:  # bytes may be lost
                # The `TimeoutError` of a signal handler has no error number, and must reach the program.
                if isinstance(error, OSError) and (error.errno or isinstance(error, ConnectionError)):
                    return self.fail(Failure("network", str(error)))
                self.fail(INTERRUPTED)
                raise
            finally:
                self._transferring_thread = 0

    def _wake(self, call: Call) -> None:
        if call.waiter:
            call.waiter.put(None)
        if call.failure and call is self._reader:  # only the PONG can wake a reader
            self._write(PING_FRAME)

    def _disconnect(self) -> None:
        with contextlib.suppress(OSError):
            self._link.socket.shutdown(socket.SHUT_RDWR)  # wakes the reader

        # A transfer must not get a reused descriptor. If a signal handler has stalled one, the link closes it later.
        if self._mutex.acquire(timeout=WRITE_SLICE_SECONDS):
            try:
                self._link.socket.close()
            finally:
                self._mutex.release()


class ThreadFlag:
    """A `KeyboardInterrupt` can corrupt a `threading.Event`, and then fails its other waiters."""

    def __init__(self) -> None:
        self._is_set = False
        self._bell: SimpleQueue[None] = SimpleQueue()

    def set(self) -> None:
        self._is_set = True
        self._bell.put(None)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout: float) -> None:
        if self._is_set:
            return
        try:
            sleep(self._bell, timeout)
        finally:
            if self._is_set:  # each waiter wakes the next
                self._bell.put(None)


class ThreadRuntime:
    def flag(self) -> ThreadFlag:
        return ThreadFlag()

    def spawn(self, job: Job) -> None:
        _thread.start_new_thread(run, (job,))  # `threading.Thread` waits for an `Event`

    async def offload[T](self, function: Callable[[], T]) -> T:
        return function()

    async def channel(self, link: Link, node: int) -> ThreadChannel:
        return ThreadChannel(link, node)

    async def clean_up(self, job: Job, patience: float | None) -> None:
        async def work() -> None:
            try:
                await job
            finally:
                done.set()

        done = ThreadFlag()
        if patience is None:
            return await work()
        self.spawn(work())
        await done.wait(patience)

    async def close(self, closing: Job) -> None:
        await closing
