"""Leases that renew themselves."""

from __future__ import annotations

import math
import os
import threading
import time

from ._data import If, Json, field, milliseconds, text_of
from ._errors import LockLostError, NotDoneError, SynodError
from ._runtime import CLEANUP_SECONDS_MAX
from ._transport import Request, Transport

# Parts of the TTL. They leave time to try three nodes before the lease counts as lost, and time to stop after that.
RENEW_AFTER = 0.25
ATTEMPT = 0.2
LOST_AFTER = 0.7


class Keeper:
    """Renews a lease in the background until it is released or lost."""

    def __init__(
        self, transport: Transport, lease: str, ttl: float, renewed: float, fence: If, is_strict: bool = False
    ) -> None:
        self.id = lease
        self.fence = fence
        self._transport = transport
        self._ttl = ttl
        self._renewed = renewed
        self._is_strict = is_strict
        self._was_lost: bool | None = None  # None: not released yet
        self._pid = os.getpid()
        self._ended = transport.runtime.flag()
        self._mutex = threading.RLock()
        transport.runtime.spawn(self._renew())

    def left(self) -> float:
        """The seconds until the lease counts as lost. It reads the clock, so it is right even if renewals are stuck."""
        if self._pid != os.getpid():
            return 0
        with self._mutex:
            return 0 if self._ended.is_set() else self._renewed + LOST_AFTER * self._ttl - time.monotonic()

    async def wait_lost(self, timeout: float | None) -> bool:
        until = math.inf if timeout is None else time.monotonic() + timeout
        while (left := min(self.left(), until - time.monotonic())) > 0:
            await self._ended.wait(left)
        return self.left() <= 0

    async def release(self, error: object = None) -> None:
        """`error` is what a `with` block has raised. It takes precedence over the loss of the lock."""
        if self._pid != os.getpid():  # the lease is the parent's
            return
        with self._mutex:
            is_first = self._was_lost is None
            if is_first:
                self._was_lost = self.left() <= 0
            self._ended.set()
        is_cancelled = not (error is None or isinstance(error, Exception | SystemExit | GeneratorExit))
        patience = CLEANUP_SECONDS_MAX if is_cancelled else None
        await self._transport.runtime.clean_up(self._revoke(self._is_strict and is_first), patience)
        if self._is_strict and self._was_lost and error is None:
            key = text_of(self.fence.json, "key")
            raise LockLostError("lock_lost", f"{key!r} was lost before its release, so others may have held it")

    async def _revoke(self, checks_fence: bool) -> None:
        # The fence shows whether someone has deleted the lock since the last renewal.
        reply = await revoke(self._transport, [self.id], self._ttl, self.fence if checks_fence else None)
        if reply and not reply["held"]:
            self._was_lost = True

    async def _renew(self) -> None:
        body = {"if": [self.fence.json], "then": [{"op": "keep_alive", **field("lease", self.id)}]}
        request = Request("POST", "/v1/txn", body, attempt_timeout=attempt_timeout(self._transport, self._ttl))
        try:
            while not await self.wait_lost(self._renewed + RENEW_AFTER * self._ttl - time.monotonic()):
                request.deadline = time.monotonic() + self.left()
                reply = await self._transport.send_now(request)
                with self._mutex:
                    if not (reply.json["held"] and self.left() > 0):
                        break
                    self._renewed = reply.sent
        except SynodError:
            pass
        finally:
            self._ended.set()


class BaseLease:
    """What the leases of both clients have in common."""

    def __init__(self, keeper: Keeper) -> None:
        self.id = keeper.id
        self.fence = keeper.fence
        """A condition for transactions. It holds only while the cluster still has this lease or lock."""
        self._keeper = keeper

    @property
    def held(self) -> bool:
        """Turns false for good on release, on loss, or when 70% of the TTL has passed without a renewal."""
        return self._keeper.left() > 0


def attempt_timeout(transport: Transport, ttl: float) -> float:
    return min(transport.settings.attempt_timeout, ATTEMPT * ttl)


async def grant(transport: Transport, prefix: str, ttl: float, deadline: float | None) -> tuple[str, float]:
    """The id of a new lease, and a time before its TTL began."""
    # A repeat makes a new lease, so `sent` is right for it. The unused one has no keys, and expires.
    body = {"ttl_ms": milliseconds(ttl), **field("prefix", prefix)}
    if deadline is not None:  # other calls may be waiting for this request's turn
        deadline = min(deadline, time.monotonic() + transport.settings.timeout)
    request = Request("POST", "/v1/leases", body, deadline=deadline, attempt_timeout=attempt_timeout(transport, ttl))
    reply = await transport.send(request)
    return text_of(reply.json, "id"), reply.sent


async def revoke(
    transport: Transport, leases: list[str], ttl: float = math.inf, fence: If | None = None
) -> Json | None:
    """Revokes leases, even if the client is closed. The reply, if there is one, says whether `fence` still held."""
    timeout = min(transport.settings.timeout, ttl)
    try:
        return (await transport.send_now(revocation(leases, timeout, fence))).json
    except SynodError as error:
        if error.code != "closed":
            return None
        has_not_run = isinstance(error, NotDoneError)
    async with transport.reopened() as spare:
        try:
            return (await spare.send(revocation(leases, timeout, fence if has_not_run else None))).json
        except SynodError:
            return None


def revocation(leases: list[str], timeout: float, fence: If | None) -> Request:
    actions = [{"op": "revoke", **field("lease", lease)} for lease in leases]
    body = {"if": [fence.json], "then": actions, "else": actions} if fence else {"then": actions}
    # A second run would find the fence broken by the first.
    return Request("POST", "/v1/txn", body, once=fence is not None, deadline=time.monotonic() + timeout)


async def new_lease(transport: Transport, prefix: str, ttl: float) -> Keeper:
    lease, sent = await grant(transport, prefix, ttl, None)
    return Keeper(transport, lease, ttl, sent, If(field("lease", lease)))
