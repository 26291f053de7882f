"""The runtime of the asyncio client: tasks, and aiohttp's pool of connections."""

from __future__ import annotations

import asyncio
import contextlib
import io
import ssl
import time
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, TypeVar

import aiohttp
from aiohttp.connector import Connection
from yarl import URL

from .._runtime import CLEANUP_SECONDS_MAX, IDLE_SECONDS_MAX, Job, Message, NotSentError
from .._settings import Node

# aiohttp warns of a larger body, unless it can send it in parts.
WHOLE_BODY_BYTES_MAX = 1 << 20

# Set when the task's request has got a connection. Until then, it has certainly not run.
connected: ContextVar[asyncio.Event] = ContextVar("connected")

T = TypeVar("T")


async def within(timeout: float | None, step: Coroutine[Any, Any, T]) -> T:
    """Runs a step in a task of its own, and raises `TimeoutError` once it has stopped that task.

    `asyncio.timeout` and its backport cancel the caller's task instead. Before Python 3.11.3, they can confuse that
    with a cancellation by the program.
    """
    task = asyncio.create_task(step, name="synod-step")
    try:
        await asyncio.wait([task], timeout=timeout)
        if task.cancel():
            await asyncio.wait([task])
    except asyncio.CancelledError:
        task.cancel()
        task.add_done_callback(discard_result)
        raise
    if task.cancelled():
        raise TimeoutError("timed out")
    return task.result()


def discard_result(task: asyncio.Task[Any]) -> None:
    if not task.cancelled() and not task.exception() and isinstance(task.result(), Response):
        task.result().close()


async def network_step(timeout: float, step: Coroutine[Any, Any, T]) -> T:
    """Limits the time of a step, and turns its failures into `OSError`."""
    try:
        return await within(timeout, step)
    except asyncio.TimeoutError:
        raise TimeoutError("timed out") from None
    except aiohttp.ClientConnectorCertificateError as error:
        raise error.certificate_error from None
    except aiohttp.ClientConnectorError as error:
        raise error.os_error from None
    except (aiohttp.ClientError, aiohttp.http.HttpProcessingError, RuntimeError) as error:
        raise ConnectionError(str(error)) from None  # aiohttp has a RuntimeError for a read from a closed connection


class Connector(aiohttp.TCPConnector):
    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        connection = await super().connect(*arguments, **options)
        connected.get().set()
        return connection


class Response:
    def __init__(self, response: aiohttp.ClientResponse, on_close: Callable[[aiohttp.ClientResponse], None]) -> None:
        self.status = response.status
        self._response = response
        self._on_close = on_close

    def header(self, name: str) -> str | None:
        return self._response.headers.get(name)

    async def read(self, timeout: float) -> bytes:
        content = self._response.content
        if content.is_eof() and not content.exception():
            return content.read_nowait()
        if timeout <= 0:  # the event loop needs one iteration to poll the socket, and runs this task first in it
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        return await network_step(timeout, content.readany())

    def close(self) -> None:
        self._on_close(self._response)
        self._response.close()  # at the end of the body, aiohttp has already taken the connection back


class TaskFlag:
    def __init__(self) -> None:
        self._event = asyncio.Event()
        self.set = self._event.set
        self.is_set = self._event.is_set

    async def wait(self, timeout: float | None) -> None:
        with contextlib.suppress(TimeoutError):
            await within(timeout, self._event.wait())


class TaskRuntime:
    def __init__(self) -> None:
        self._session: aiohttp.ClientSession | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._responses: set[aiohttp.ClientResponse] = set()
        self._renewals: set[asyncio.Task[object]] = set()
        self._cleanups: set[asyncio.Task[object]] = set()

    async def request(
        self, node: Node, tls: ssl.SSLContext | None, message: Message, patience: float, deadline: float
    ) -> Response:
        session = self._open()
        url = URL(node.url + message.path, encoded=True)
        body = io.BytesIO(message.body) if message.body and len(message.body) > WHOLE_BODY_BYTES_MAX else message.body
        has_connected = asyncio.Event()

        async def send() -> Response:
            connected.set(has_connected)
            response = await session.request(
                message.method, url, headers=message.headers, data=body, ssl=tls or True, allow_redirects=False
            )
            self._responses.add(response)
            return Response(response, self._responses.discard)

        try:
            return await network_step(min(patience, deadline - time.monotonic()), send())
        except OSError as error:
            if has_connected.is_set():
                raise
            raise NotSentError from error

    def flag(self) -> TaskFlag:
        return TaskFlag()

    def spawn(self, job: Job) -> None:
        start(job, self._renewals)

    async def clean_up(self, job: Job, patience: float | None) -> None:
        await asyncio.wait([start(job, self._cleanups)], timeout=patience)

    async def close(self) -> None:
        try:
            await asyncio.sleep(0)  # a renewal that is cancelled before it starts would not end its lease
            if self._cleanups:
                await asyncio.wait(self._cleanups, timeout=CLEANUP_SECONDS_MAX)
        finally:
            tasks = self._renewals | self._cleanups
            for task in tasks:
                task.cancel()
            for response in self._responses:  # closing the session does not wake a task that reads a body
                response.close()
            if self._session:
                await self._session.close()
        if tasks:
            await asyncio.wait(tasks)

    def _open(self) -> aiohttp.ClientSession:
        """The session begins with the first request, so that a client can be created before its event loop."""
        if self._session is None:
            self._loop = asyncio.get_running_loop()
            self._session = aiohttp.ClientSession(
                connector=Connector(limit=0, keepalive_timeout=IDLE_SECONDS_MAX),
                timeout=aiohttp.ClientTimeout(),
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=["Accept", "Accept-Encoding", "User-Agent"],
            )
        elif self._loop is not asyncio.get_running_loop():
            raise RuntimeError("this client was first used in another event loop: create one client for each loop")
        return self._session


def start(job: Job, tasks: set[asyncio.Task[object]]) -> asyncio.Task[object]:
    task = asyncio.create_task(job, name="synod-lease")
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task
