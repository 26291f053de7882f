"""Leases and locks as their holder sees them. `_renewals.py` keeps them alive."""

import contextlib
import math
import os
import threading
import time

from ._channel import Call, Channel
from ._codec import DELETE
from ._data import If, Json, field, text_of, to_bytes
from ._errors import LeaseLostError, LockLostError, SynodError
from ._lanes import LOCKS
from ._runtime import CLEANUP_SECONDS_MAX
from ._transport import Reply, Request, Transport

# A part of the TTL, which leaves time to stop before anyone else gets the lock.
LOST_AFTER = 0.7


class Hold:
    """A lease, or the lock in `grant`, as far as the cluster has confirmed it."""

    def __init__(
        self, transport: Transport, lease: str, grant: Json, ttl: float, renewed: float, is_strict: bool = False
    ) -> None:
        self.lease = lease
        self.grant = grant
        self.is_lock = "token" in grant
        self.ttl = ttl
        self.began = time.monotonic()
        self.renewed = renewed
        self.guard: tuple[Channel, Call] | None = None
        """A call that the node answers when the lock is broken."""
        self.ended = transport.runtime.flag()
        self._transport = transport
        self._is_strict = is_strict
        self._is_lost = False
        self._is_released = False
        self._has_shown_loss = False  # the program has asked, and knows that the lease has ended
        self._pid = os.getpid()
        self._mutex = threading.RLock()

    def left(self) -> float:
        """The seconds until the lease counts as lost. It reads the clock, so it is right even if renewals are stuck."""
        if self._pid != os.getpid() or self._transport.closed.is_set():
            return 0
        with self._mutex:
            return 0 if self.ended.is_set() else self._until_loss()

    def on_renewed(self, sent: float) -> None:
        with self._mutex:
            if self.left() > 0:
                self.renewed = sent

    def on_lost(self) -> None:
        with self._mutex:
            self._is_lost |= not self._is_released
            self.ended.set()

    def drop_guard(self) -> None:
        if guard := self.guard:
            self.guard = None
            guard[0].end(guard[1])

    def show_held(self) -> bool:
        """Whether the lease is held, as an answer to the program."""
        self._has_shown_loss = self.left() <= 0
        return not self._has_shown_loss

    async def wait_lost(self, timeout: float | None) -> bool:
        until = math.inf if timeout is None else time.monotonic() + timeout
        while (left := min(self.left(), until - time.monotonic())) > 0:
            await self.ended.wait(left)
        return not self.show_held()

    async def leave_block(self, error: object) -> None:
        """Releases the lease at the end of a `with` block, and reports a loss that the program does not know."""
        is_unnoticed = not (self._is_released or self._has_shown_loss or self.is_lock)
        await self.release(error)
        if is_unnoticed and self._is_lost and error is None:
            raise LeaseLostError("lease_lost", f"the lease {self.lease!r} was lost before its block ended")

    async def release(self, error: object = None) -> None:
        """`error` is what a `with` block has raised. It takes precedence over the loss of the lock."""
        if self._pid != os.getpid():  # the lease is the parent's
            return
        with self._mutex:
            is_first = not self._is_released
            self._is_lost |= is_first and self._until_loss() <= 0
            self._is_released = True
            self.ended.set()
        self.drop_guard()

        is_cancelled = not (error is None or isinstance(error, Exception | SystemExit | GeneratorExit))
        await self._transport.runtime.clean_up(self._end(is_first), CLEANUP_SECONDS_MAX if is_cancelled else None)
        if self._is_strict and self._is_lost and error is None:
            key = text_of(self.grant, "key")
            raise LockLostError("lock_lost", f"{key!r} was lost before its release, so others may have held it")

    async def _end(self, is_first: bool) -> None:
        # The write is named, because a second run would find the hold ended by the first.
        request = Request(DELETE, b"/v1/holds/", to_bytes(self.grant["hold"]), once=True)
        reply = await clean_up(self._transport, request, self.ttl)
        if is_first and self.is_lock and reply and not reply.json()["held"]:
            self._is_lost = True

    def _until_loss(self) -> float:
        return self.renewed + LOST_AFTER * self.ttl - time.monotonic()


class BaseLease:
    """What the leases of both clients have in common."""

    def __init__(self, hold: Hold) -> None:
        self.id = hold.lease
        self.fence = If(field("lease", hold.lease))
        """A condition for transactions. It holds only while the cluster still has this lease or lock."""
        self._hold = hold

    @property
    def held(self) -> bool:
        """Turns false for good on release, on loss, or when 70% of the TTL has passed without a renewal."""
        return self._hold.show_held()


class BaseLock(BaseLease):
    def __init__(self, hold: Hold) -> None:
        super().__init__(hold)
        self.token: int = hold.grant["token"]
        self.seat: int = hold.grant.get("seat", 1)
        """From 1 to `holders`. No other holder has the same one."""
        self.fence = If({"hold": hold.grant["hold"]})


async def clean_up(transport: Transport, request: Request, ttl: float) -> Reply | None:
    """Sends a request that ends a lease, even if the client is closed. If it fails, the lease expires."""
    request.lane = LOCKS
    request.is_cleanup = True
    request.deadline = time.monotonic() + min(transport.settings.timeout, ttl)
    with contextlib.suppress(SynodError):
        return await transport.send_now(request)
    return None
