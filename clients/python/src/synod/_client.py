"""The blocking client. It runs the same coroutines as the asyncio client, as `_runtime.py` explains."""

import contextlib
import functools
from collections.abc import Callable, Coroutine, Generator, Iterator
from typing import Any, Concatenate, Self

from ._base import BaseClient
from ._data import Entry, Event, Snapshot
from ._errors import LockHeldError
from ._keys import Keys, Listing
from ._lease import BaseLease, BaseLock
from ._lock import Claim
from ._renewals import new_lease
from ._threads import ThreadRuntime, run
from ._watch import Follower, Watch


def blocking[**P, T](method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: BaseClient, /, *arguments: P.args, **options: P.kwargs) -> T:
        return run(method(self, *arguments, **options))

    return call


class Client(BaseClient):
    """A client of one cluster. Threads may share it. It connects at its first request. All times are in seconds.

    Args:
        urls: The addresses of the nodes. The default is `SYNOD_URLS`, or `SYNOD_ENDPOINTS`, or the local cluster.
        secret: A user's secret. The default is `SYNOD_SECRET`, or the content of `SYNOD_SECRET_FILE`.
        tls: For `https://`. The default uses `SYNOD_TLS_CA`, `SYNOD_TLS_CERT` and `SYNOD_TLS_KEY`.
        timeout: How long an operation is retried, at most 55.
        attempt_timeout: How long a node may be silent before the next one is tried.
        on_retry: Gets each failure after which the client tries another node. It must not block or raise.
        calls_max: How many calls run at once. Further ones wait for their turn.
        turn_timeout: How long a call may wait for its turn. By default, it waits while other calls get answers.
        cluster_id: The only cluster to use. The default is `SYNOD_CLUSTER_ID`, or else the one that `urls` lead to.

    A forked child may use its parent's client, and gets connections of its own. Locks and leases stay with the parent:
    in the child, `held` is false, and releasing them does nothing.
    """

    _runtime_class = ThreadRuntime

    get = blocking(Keys.get)
    put = blocking(Keys.put)
    compare_and_set = blocking(Keys.compare_and_set)
    delete = blocking(Keys.delete)
    delete_prefix = blocking(Keys.delete_prefix)
    expire = blocking(Keys.expire)
    persist = blocking(Keys.persist)
    incr = blocking(Keys.incr)
    txn = blocking(Keys.txn)
    count = blocking(Keys.count)
    lock_holder = blocking(Keys.lock_holder)

    def list(
        self,
        prefix: str | bytes = "",
        *,
        limit: int | None = None,
        at: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> Iterator[Entry]:
        """Yields the keys with a prefix in order, or the first `limit` of them, at the current revision or at `at`.

        It reads each page when the loop needs it. Later pages come from the nodes' history, so a long list can raise
        `CompactedError` if many keys change meanwhile. Use `delete_prefix` instead of deleting inside the loop.

        With `keys_only`, an entry has only its key and revision. `stale` is as for `get`.
        """
        listing = Listing(self._transport, prefix, limit, at, keys_only, stale)
        while page := run(listing.next_page()):
            yield from page

    def watch(
        self, key: str | bytes, *, prefix: bool = False, after: int | None = None, initial: bool = False
    ) -> Generator[Event]:
        """Yields every change of a key, or of the keys with that prefix, once and in order, through any outage.

        It begins after the revision `after`, or else when the loop has first reached a node. It ends when the client is
        closed. It raises `CompactedError` if no node has the next change any more.

        With `initial` instead of `after`, the first event has all present keys, and comes even if there are none.
        """
        with contextlib.closing(Watch(self._transport, key, prefix, after, initial)) as watch:
            while event := run(watch.next()):
                yield event

    def follow(self, prefix: str | bytes, *, stale: bool = False) -> Generator[Snapshot]:
        """Yields a copy of the keys with a prefix, now and after each change, until the client is closed.

        Each copy shows one revision. A slow loop skips outdated copies. If no node has the next change any more, it
        reads the keys again. For many keys that change often, `watch` with `initial` saves the copies.

        With `stale`, it yields one node's own copy if no majority has answered within `attempt_timeout`. That first
        copy has `is_stale`, and may be old.
        """
        with contextlib.closing(Follower(self._transport, prefix, stale)) as follower:
            while (snapshot := run(follower.next())) is not None:
                yield snapshot

    def lease(self, ttl: float = 10, *, prefix: str = "") -> Lease:
        """Creates a lease that renews itself. Its id begins with `prefix`, which the user must have rights to write."""
        return Lease(run(new_lease(self._transport, prefix, ttl)))

    def lock(
        self,
        name: str,
        *,
        ttl: float = 10,
        holder: str | None = None,
        wait: float | None = None,
        strict: bool = True,
        holders: int = 1,
    ) -> Lock:
        """Waits in a lock's queue, through any outage, and returns the held lock.

        After `wait` seconds it raises `LockHeldError`, or a few seconds later `UnavailableError` in an outage.
        `ttl` is at least 3. `holder` tells people who has the lock, and is the host name by default.
        To tell the processes of a host apart, pass something like `f"{socket.gethostname()},pid={os.getpid()}"`.
        If the lock is lost, the end of a `with` block or `release` raises `LockLostError`, unless `strict` is false.
        Up to `holders` callers hold the lock at once, each in its own `seat`. All must pass the same number.
        """
        return Lock(run(Claim(self._transport, name, ttl, holder, wait, holders).acquire(strict)))

    def try_lock(
        self, name: str, *, ttl: float = 10, holder: str | None = None, strict: bool = True, holders: int = 1
    ) -> Lock | None:
        """Like `lock`, but returns None at once if the lock is taken."""
        with contextlib.suppress(LockHeldError):
            return self.lock(name, ttl=ttl, holder=holder, wait=0, strict=strict, holders=holders)
        return None

    def close(self) -> None:
        """Ends all requests, watches and renewals, also those of other threads. Leases can still be released.

        Callers that wait for a lock leave its queue at once.
        """
        run(self._transport.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class Lease(BaseLease):
    """A lease that a thread renews until it is released or lost. Leaving a `with` block releases it."""

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `held` is false, for at most `timeout` seconds. Returns whether it is false."""
        return run(self._hold.wait_lost(timeout))

    def release(self) -> None:
        """Revokes the lease, which deletes its keys. If the cluster cannot be reached, the lease expires instead."""
        run(self._hold.release())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        run(self._hold.leave_block(exception[1] if exception else None))


class Lock(Lease, BaseLock):
    """A lock that is held. Its `token` is larger than that of every earlier holder."""
