"""The runtime of the asyncio client: tasks, and connections on the event loop."""

import asyncio
import contextlib
import ssl
import time

from .._pool import Pool
from .._runtime import CLEANUP_SECONDS_MAX, Job, Message, NotSentError
from .._settings import Node
from .._wire import encode
from ._flag import TaskFlag
from ._http import Connection, Response
from ._lookup import Lookup

READ_BYTES = 1 << 16


class TaskRuntime:
    def __init__(self, calls_max: int) -> None:
        self._pool: Pool[Connection] = Pool(calls_max)
        self._scratch = memoryview(bytearray(READ_BYTES))
        self._lookups: dict[Node, Lookup] = {}
        self._last_address: dict[Node, str] = {}  # that has accepted a connection
        self._loop: asyncio.AbstractEventLoop | None = None
        self._jobs: set[asyncio.Task[object]] = set()
        self._cleanups: set[asyncio.Task[object]] = set()

    def __del__(self) -> None:
        """The loop would keep the connections of a client that is dropped without `close`."""
        if self._loop:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._pool.close)

    async def request(
        self, node: Node, tls: ssl.SSLContext | None, message: Message, patience: float, deadline: float
    ) -> Response:
        self._check_loop()
        until = min(time.monotonic() + patience, deadline)
        try:
            connection = self._pool.take(node, tls) or await self._connect(node, tls, until)
        except OSError as error:
            raise NotSentError from error
        try:
            connection.send(encode(node, message))
            response = Response(connection, self._pool.give_back)
            while True:
                await connection.wait(until - time.monotonic())
                if response.take_head():
                    return response
        except BaseException as error:
            self._pool.discard(connection, error)
            raise

    def flag(self) -> TaskFlag:
        return TaskFlag()

    def spawn(self, job: Job) -> None:
        start(job, self._jobs)

    async def clean_up(self, job: Job, patience: float | None) -> None:
        await asyncio.wait([start(job, self._cleanups)], timeout=patience)

    async def close(self) -> None:
        """Delays a cancellation until it is done, since the loop may end right after. anyio cancels at every await."""
        closing = asyncio.create_task(self._close(), name="synod")
        cancellation = None
        while not closing.done():
            try:
                await asyncio.wait([closing])
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation:
            raise cancellation
        closing.result()

    async def _close(self) -> None:
        try:
            await self._await_cleanups()
        finally:
            self._pool.close()
            for lookup in self._lookups.values():
                lookup.interrupt()
        await asyncio.sleep(0)  # the interrupted waiters of locks now begin to revoke their leases
        await self._await_cleanups()
        if tasks := self._jobs | self._cleanups:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _await_cleanups(self) -> None:
        if self._cleanups:
            await asyncio.wait(self._cleanups, timeout=CLEANUP_SECONDS_MAX)

    def _check_loop(self) -> None:
        """The first request chooses the loop, so that a client can be created before it."""
        self._loop = self._loop or asyncio.get_running_loop()
        if self._loop is not asyncio.get_running_loop():
            raise RuntimeError("this client was first used in another event loop: create one client for each loop")

    async def _connect(self, node: Node, tls: ssl.SSLContext | None, until: float) -> Connection:
        lookup = self._lookups.get(node)
        if lookup is None or lookup.expires < time.monotonic():
            lookup = self._lookups[node] = Lookup(node.host)
        addresses = await lookup.addresses(until - time.monotonic())
        errors = []
        for tried, address in enumerate(sorted(addresses, key=lambda it: it != self._last_address.get(node))):
            try:
                connection = await self._open(node, tls, address, (until - time.monotonic()) / (len(addresses) - tried))
            except OSError as error:
                errors.append(error)
            else:
                self._last_address[node] = address
                return connection
        lookup.expires = 0  # the node may have moved
        raise next((it for it in errors if isinstance(it, ssl.SSLError)), errors[-1])

    async def _open(self, node: Node, tls: ssl.SSLContext | None, address: str, timeout: float) -> Connection:
        connection = Connection(node, tls, self._scratch)
        self._pool.add(connection)
        opening = start(connection.open(address), self._jobs)
        try:
            await connection.wait(timeout)
        except BaseException:
            opening.cancel()
            self._pool.give_back(connection, False)
            raise
        return connection


def start(job: Job, tasks: set[asyncio.Task[object]]) -> asyncio.Task[object]:
    task = asyncio.create_task(job, name="synod")
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task
