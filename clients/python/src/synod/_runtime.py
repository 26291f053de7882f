"""What the rules need from threads or from asyncio.

The rules for retries, outcomes, watches and leases exist once, as coroutines that await only a `Runtime`. The runtime
in `asyncio/_runtime.py` suspends them. The one in `_threads.py` blocks instead, so they need no event loop there.
"""

from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from ._channel import Channel
from ._dial import Link

# How long a caller that has given up still waits for its lease to be revoked.
CLEANUP_SECONDS_MAX = 1.0

Job = Coroutine[Any, Any, object]


class Flag(Protocol):
    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait(self, timeout: float) -> None:
        """Returns when the flag is set, or after the timeout, which may be infinite."""


class Runtime(Protocol):
    def flag(self) -> Flag: ...

    def spawn(self, job: Job) -> None:
        """Runs a job in the background."""

    async def offload[T](self, function: Callable[[], T]) -> T:
        """Lets a job call a function that blocks."""

    async def channel(self, link: Link, node: int) -> Channel: ...

    async def clean_up(self, job: Job, patience: float | None) -> None:
        """Runs a job, and waits for at most `patience`. The job goes on after that, or if the caller is cancelled."""

    async def close(self, closing: Job) -> None:
        """Runs the job that closes the client, and ends all others."""
