"""The asyncio client. It awaits the same coroutines as the blocking client, as `synod/_runtime.py` explains."""

import contextlib
import functools
from collections.abc import AsyncGenerator, Coroutine, Generator
from typing import Any, Self

from .._data import Entry, Event, Snapshot
from .._errors import LockHeldError
from .._keys import Keys, Listing
from .._lease import BaseLease, BaseLock
from .._lock import Claim
from .._renewals import new_lease
from .._watch import Follower, Watch
from ._gets import Gets
from ._items import Entries, Items, async_generator_function
from ._runtime import TaskRuntime


class Client(Keys):
    """A client with the options, calls and promises of `synod.Client`. The tasks of one event loop may share it.

    Cancelling a task ends its call, and gives up its place in a lock's queue. A cancelled write may still run.
    It also releases the lock of the task's `async with`. The task waits for that for at most a second, and the client
    keeps trying in the background. `close` waits up to two seconds for these releases, even if it is cancelled itself.
    If no node answers in time, the lock or place expires with its TTL.

    The iterators of `list`, `watch` and `follow` survive a cancellation. After `asyncio.wait_for(anext(events), 1)` has
    timed out, you can ask for the next event again, and miss nothing.

    A client belongs to the event loop of its first call. Close it before that loop ends.
    """

    _runtime_class = TaskRuntime

    @functools.cached_property
    def _gets(self) -> Gets:
        return Gets(self._transport)

    async def get(self, key: str | bytes, *, at: int | None = None, stale: bool = False) -> Entry | None:
        """As `synod.Client.get`. The gets of one iteration of the event loop share a request."""
        is_shared = key and at is None and not stale
        return await (self._gets.get(key) if is_shared else super().get(key, at=at, stale=stale))

    @async_generator_function
    def list(
        self,
        prefix: str | bytes = "",
        *,
        limit: int | None = None,
        at: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> AsyncGenerator[Entry]:
        """Yields the keys with a prefix in order, or the first `limit` of them, at the current revision or at `at`."""
        return Entries(Listing(self._transport, prefix, limit, at, keys_only, stale))

    @async_generator_function
    def watch(
        self, key: str | bytes, *, prefix: bool = False, after: int | None = None, initial: bool = False
    ) -> AsyncGenerator[Event]:
        """Yields every change of a key, or of the keys with that prefix, once and in order, through any outage."""
        return Items(Watch(self._transport, key, prefix, after, initial))

    @async_generator_function
    def follow(self, prefix: str | bytes, *, stale: bool = False) -> AsyncGenerator[Snapshot]:
        """Yields a copy of the keys with a prefix, now and after each change. A slow loop skips outdated copies."""
        return Items(Follower(self._transport, prefix, stale))

    def lease(self, ttl: float = 10, *, prefix: str = "") -> Pending[Lease]:
        """Creates a lease that renews itself. Use the call with `async with`, or await it."""

        async def lease() -> Lease:
            return Lease(await new_lease(self._transport, prefix, ttl))

        return Pending(lease())

    def lock(
        self,
        name: str,
        *,
        ttl: float = 10,
        holder: str | None = None,
        wait: float | None = None,
        strict: bool = True,
        holders: int = 1,
    ) -> Pending[Lock]:
        """Waits in a lock's queue, as `synod.Client.lock` does. Use the call with `async with`, or await it."""

        async def lock() -> Lock:
            return Lock(await Claim(self._transport, name, ttl, holder, wait, holders).acquire(strict))

        return Pending(lock())

    async def try_lock(
        self, name: str, *, ttl: float = 10, holder: str | None = None, strict: bool = True, holders: int = 1
    ) -> Lock | None:
        """Like `lock`, but returns None at once if the lock is taken."""
        with contextlib.suppress(LockHeldError):
            return await self.lock(name, ttl=ttl, holder=holder, wait=0, strict=strict, holders=holders)
        return None

    async def close(self) -> None:
        """Ends all requests, watches and renewals, also those of other tasks. Leases can still be released."""
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


class Lease(BaseLease):
    """A lease that a task renews until it is released or lost. Leaving an `async with` block releases it."""

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `held` is false, for at most `timeout` seconds. Returns whether it is false."""
        return await self._hold.wait_lost(timeout)

    async def release(self) -> None:
        """Revokes the lease, even if the task is cancelled meanwhile. Without a cluster, the lease expires instead."""
        await self._hold.release()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self._hold.leave_block(exception[1])


class Lock(Lease, BaseLock):
    """A lock that is held. Its `token` is larger than that of every earlier holder."""


class Pending[L: Lease](Coroutine[Any, Any, L]):
    """A coroutine that returns a lease or lock, and that also works in `async with`."""

    def __init__(self, coroutine: Coroutine[Any, Any, L]) -> None:
        self._coroutine = coroutine

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *exception: Any) -> Any:
        return self._coroutine.throw(*exception)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, None, L]:
        return self._coroutine.__await__()

    async def __aenter__(self) -> L:
        self._lease = await self._coroutine
        return self._lease

    async def __aexit__(self, *exception: object) -> None:
        await self._lease.__aexit__(*exception)
