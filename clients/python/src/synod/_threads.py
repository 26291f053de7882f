"""The runtime of the blocking client: threads and a pool of connections. Its coroutines block, and never suspend."""

from __future__ import annotations

import os
import ssl
import threading
import time
from collections import defaultdict, deque
from collections.abc import Coroutine
from typing import Any, TypeVar

from ._http import Connection, Response
from ._runtime import IDLE_SECONDS_MAX, Job, Message, NotSentError
from ._settings import Node
from ._turns import CALLS_MAX

# For each node. Renewals and lock requests need connections beside those of the calls.
IDLE_CONNECTIONS_MAX = 2 * CALLS_MAX

T = TypeVar("T")


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that awaits only this runtime."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a coroutine of the blocking client has suspended")


def start(job: Job) -> threading.Thread:
    thread = threading.Thread(target=run, args=[job], name="synod-lease", daemon=True)
    thread.start()
    return thread


class ThreadFlag:
    def __init__(self) -> None:
        self._event = threading.Event()
        self.set = self._event.set
        self.is_set = self._event.is_set

    async def wait(self, timeout: float | None) -> None:
        self._event.wait(timeout)


class ThreadRuntime:
    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._idle: dict[Node, deque[Connection]] = defaultdict(deque)  # the newest last
        self._busy: set[Connection] = set()
        self._is_closed = False
        self._pid = os.getpid()

    async def request(
        self, node: Node, tls: ssl.SSLContext | None, message: Message, patience: float, deadline: float
    ) -> Response:
        connection = self._take_idle(node, tls) or self._connect(node, tls, patience, deadline)
        # The node's time begins only now. A slow lookup of its name, or a dead first address, may have used as much.
        timeout = min(patience, deadline - time.monotonic())
        if timeout <= 0:
            self._give_back(connection, False)  # a server may wait for the first request on a new connection
            raise NotSentError from TimeoutError()
        try:
            connection.send(message, timeout)
            return Response(connection, timeout, self._give_back)
        except BaseException as error:
            self._give_back(connection, False)
            if isinstance(error, OSError):  # the node may have restarted, which has ended its other connections too
                self._close_idle(node)
            raise

    def flag(self) -> ThreadFlag:
        return ThreadFlag()

    def spawn(self, job: Job) -> None:
        start(job)

    async def clean_up(self, job: Job, patience: float | None) -> None:
        if patience is None:
            await job
        else:
            start(job).join(patience)

    async def close(self) -> None:
        with self._mutex:
            self._is_closed = True
            for node in list(self._idle):
                self._close_idle(node)
            for connection in list(self._busy):
                connection.interrupt()

    def _connect(self, node: Node, tls: ssl.SSLContext | None, patience: float, deadline: float) -> Connection:
        try:
            connection = Connection(node, tls, patience, deadline)
        except OSError as error:
            raise NotSentError from error
        with self._mutex:
            self._busy.add(connection)
            if self._is_closed:
                self._give_back(connection, False)
                raise NotSentError from OSError("the client is closed")
        return connection

    def _take_idle(self, node: Node, tls: ssl.SSLContext | None) -> Connection | None:
        with self._mutex:
            idle = self._idle[node]
            while idle and time.monotonic() - idle[0].idle_since > IDLE_SECONDS_MAX:
                idle.popleft().close()
            while idle:
                connection = idle.pop()
                if connection.tls is tls:
                    self._busy.add(connection)
                    return connection
                connection.close()
            return None

    def _give_back(self, connection: Connection, is_reusable: bool) -> None:
        if not is_reusable and self._pid != os.getpid():  # a thread of the parent may have held the mutex at the fork
            connection.close()
            return
        with self._mutex:
            self._busy.discard(connection)
            idle = self._idle[connection.node]
            if is_reusable and not self._is_closed and len(idle) < IDLE_CONNECTIONS_MAX:
                connection.idle_since = time.monotonic()
                idle.append(connection)
            else:
                connection.close()

    def _close_idle(self, node: Node) -> None:
        with self._mutex:
            while self._idle[node]:
                self._idle[node].pop().close()
