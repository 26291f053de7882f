"""What the rules need from threads or from asyncio.

The rules for retries, outcomes, watches and leases exist once, as coroutines that await only a `Runtime`. The runtime
in `asyncio/_runtime.py` suspends them. The one in `_threads.py` blocks instead, so they need no event loop there.
"""

import ssl
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any, Protocol

from ._settings import Node

# How long a caller that has given up still waits for its lease to be revoked.
CLEANUP_SECONDS_MAX = 1.0

Job = Coroutine[Any, Any, object]


@dataclass(slots=True, repr=False)
class Message:
    """An HTTP request."""

    method: str
    path: str
    headers: str
    """Whole lines."""
    body: bytes | None
    """JSON."""


class NotSentError(OSError):
    """No connection could be made, so the node has not got the request. `__cause__` says why."""


class Response(Protocol):
    status: int
    unread: int | None
    """The bytes of the body that the node has announced, and `read` has not returned."""

    def header(self, name: str) -> str | None:
        """`name` is in lower case."""

    def take_part(self) -> bytes | None:
        """Like `read`, but returns None instead of waiting."""

    async def read(self, timeout: float) -> bytes:
        """The next part of the body, or nothing at its end. It may be called again after a `TimeoutError`."""

    def interrupt(self) -> None:
        """Fails `read`, also in another thread or task."""

    def close(self) -> None:
        """Keeps the connection for another request if the whole body has arrived."""


class Flag(Protocol):
    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait(self, timeout: float) -> None:
        """Returns when the flag is set, or after the timeout, which may be infinite."""


class Runtime(Protocol):
    """Every failure of the network is an `OSError`."""

    async def request(
        self, node: Node, tls: ssl.SSLContext | None, message: Message, patience: float, deadline: float
    ) -> Response:
        """Returns when the response's head has arrived. It must never repeat a POST by itself."""

    def flag(self) -> Flag: ...

    def spawn(self, job: Job) -> None:
        """Runs a job in the background."""

    async def clean_up(self, job: Job, patience: float | None) -> None:
        """Runs a job, and waits for at most `patience`. The job goes on after that, or if the caller is cancelled."""

    async def close(self) -> None:
        """Closes all connections, which fails their requests."""
