"""The runtime of the blocking client: threads and a pool of connections. Its coroutines block, and never suspend."""

import ssl
import threading
import time
from collections.abc import Coroutine
from typing import Any

from ._http import Connection, Response
from ._pool import Pool
from ._runtime import Job, Message, NotSentError
from ._settings import Node
from ._wire import encode


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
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

    async def wait(self, timeout: float) -> None:
        self._event.wait(timeout if timeout < threading.TIMEOUT_MAX else None)


class ThreadRuntime:
    def __init__(self, calls_max: int) -> None:
        self._pool: Pool[Connection] = Pool(calls_max)

    async def request(
        self, node: Node, tls: ssl.SSLContext | None, message: Message, patience: float, deadline: float
    ) -> Response:
        connection = self._pool.take(node, tls) or self._connect(node, tls, patience, deadline)
        # The node's time begins only now. A slow lookup of its name, or a dead first address, may have used as much.
        timeout = min(patience, deadline - time.monotonic())
        if timeout <= 0:
            self._pool.give_back(connection, False)  # a server may wait for the first request on a new connection
            raise NotSentError from TimeoutError()
        try:
            connection.send(encode(node, message), timeout)
            return Response(connection, timeout, self._pool.give_back)
        except BaseException as error:
            self._pool.discard(connection, error)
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
        self._pool.close()

    def _connect(self, node: Node, tls: ssl.SSLContext | None, patience: float, deadline: float) -> Connection:
        try:
            connection = Connection(node, tls, patience, deadline)
            self._pool.add(connection)
        except OSError as error:
            raise NotSentError from error
        return connection
