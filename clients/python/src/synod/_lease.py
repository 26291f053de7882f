"""Leases that renew themselves."""

import contextlib
import math
import os
import threading
import time

from ._data import If, Json, field, milliseconds, text_of
from ._errors import LeaseLostError, LockLostError, NotDoneError, SynodError, UnavailableError
from ._held import HeldLock
from ._renewals import Renewal
from ._runtime import CLEANUP_SECONDS_MAX
from ._sentry import CHECK_PAUSE, guard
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
        self._is_lock = "version" in fence.json
        self._is_strict = is_strict
        self._was_lost: bool | None = None  # None: not released yet
        self._is_abandoned = False  # the renewals have ended only because the client was closed
        self._has_shown_loss = False  # the program has asked, and knows that the lease has ended
        self._pid = os.getpid()
        self._ended = transport.runtime.flag()
        self._mutex = threading.RLock()
        transport.runtime.spawn(self._keep())

    def left(self) -> float:
        """The seconds until the lease counts as lost. It reads the clock, so it is right even if renewals are stuck."""
        if self._pid != os.getpid():
            return 0
        with self._mutex:
            return 0 if self._ended.is_set() else self._until_loss()

    def show_held(self) -> bool:
        """Whether the lease is held, as an answer to the program."""
        is_held = self.left() > 0
        self._has_shown_loss = not is_held
        return is_held

    async def show_loss(self, timeout: float | None) -> bool:
        await self.wait_lost(timeout)
        return not self.show_held()

    async def leave_block(self, error: object) -> None:
        """Releases the lease at the end of a `with` block, and reports a loss that the program does not know."""
        is_unnoticed = self._was_lost is None and not self._has_shown_loss and not self._is_lock
        await self.release(error)
        if is_unnoticed and self._was_lost and error is None:
            raise LeaseLostError("lease_lost", f"the lease {self.id!r} was lost before its block ended")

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
                self._was_lost = (self._until_loss() if self._is_abandoned else self.left()) <= 0
            self._ended.set()
        is_cancelled = not (error is None or isinstance(error, Exception | SystemExit | GeneratorExit))
        patience = CLEANUP_SECONDS_MAX if is_cancelled else None
        await self._transport.runtime.clean_up(self._revoke(self._is_strict and is_first), patience)
        if self._is_strict and self._was_lost and error is None:
            key = text_of(self.fence.json, "key")
            raise LockLostError("lock_lost", f"{key!r} was lost before its release, so others may have held it")

    async def _revoke(self, checks_fence: bool) -> None:
        timeout = min(self._transport.settings.timeout, self._ttl)
        deadline = time.monotonic() + timeout
        call = object()
        try:
            if turn := self._transport.releases.enter(call):
                await turn.wait(timeout / 2)  # a further connection is better than a lock that stays until it expires

            # The fence shows whether someone has just deleted the lock.
            fence = self.fence if checks_fence else None
            reply = await revoke(self._transport, [self.id], deadline - time.monotonic(), fence)
        finally:
            self._transport.releases.leave(call)

        if reply and not reply["held"]:
            self._was_lost = True

    async def _keep(self) -> None:
        lock = None
        try:
            # Many locks are released before their first check, and then cost no further job.
            if self._is_lock and not await self.wait_lost(min(CHECK_PAUSE, self._until_renewal())):
                key = text_of(self.fence.json, "key")
                lock = HeldLock(key, self.fence.json["version"], self._ended, self._until_renewal)
                guard(self._transport, lock)
            await self._renew()
        except SynodError:
            pass
        finally:
            self._is_abandoned = self._transport.closed.is_set() and not self._ended.is_set()
            self._ended.set()
            if lock:
                self._transport.held.remove(lock)

    def _until_loss(self) -> float:
        return self._renewed + LOST_AFTER * self._ttl - time.monotonic()

    def _until_renewal(self) -> float:
        return self._renewed + RENEW_AFTER * self._ttl - time.monotonic()

    async def _renew(self) -> None:
        action = {"op": "keep_alive", **field("lease", self.id)}
        while not await self.wait_lost(self._until_renewal()):
            renewal = Renewal(self.fence.json, action, self._ended, self._transport.runtime.flag())
            patience = attempt_timeout(self._transport, self._ttl)
            sent = await renew(self._transport, renewal, patience, time.monotonic() + self.left())
            with self._mutex:
                if sent is None or self.left() <= 0:
                    return
                self._renewed = sent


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
        return self._keeper.show_held()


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


async def renew(transport: Transport, renewal: Renewal, patience: float, deadline: float) -> float | None:
    """Renews a lease with a shared request, or else with its own. Returns when that was sent, unless it is lost."""
    if transport.renewals.enter(patience, renewal):
        try:
            return await send_renewals(transport, [renewal], patience, deadline)
        finally:
            pass_turn(transport, patience)

    await renewal.answered.wait(deadline - time.monotonic())
    if renewal.sent is not None or renewal.lease_ended.is_set():
        return renewal.sent
    return await send_renewals(transport, [renewal], patience, deadline)


def pass_turn(transport: Transport, patience: float) -> None:
    """Uses a turn for the waiting renewals, or ends it."""
    while some := transport.renewals.take(patience):
        try:
            return transport.runtime.spawn(renew_together(transport, some, patience))
        except RuntimeError:  # no thread could be started
            for renewal in some:
                renewal.answered.set()


async def renew_together(transport: Transport, some: list[Renewal], patience: float) -> None:
    """Keeps trying through an outage, while any of the leases has not ended."""
    sent = None
    try:
        while alive := [renewal for renewal in some if not renewal.lease_ended.is_set()]:
            with contextlib.suppress(UnavailableError):
                sent = await send_renewals(transport, alive, patience, None)
                break
    except SynodError:
        pass  # each renewal meets it again, if it concerns that lease
    finally:
        for renewal in some:
            renewal.sent = sent
            renewal.answered.set()
        pass_turn(transport, patience)


async def send_renewals(
    transport: Transport, some: list[Renewal], patience: float, deadline: float | None
) -> float | None:
    body = {"if": [renewal.fence for renewal in some], "then": [renewal.action for renewal in some]}
    reply = await transport.send_now(Request("POST", "/v1/txn", body, deadline=deadline, attempt_timeout=patience))
    return reply.sent if reply.json["held"] else None


async def revoke(
    transport: Transport, leases: list[str], timeout: float = math.inf, fence: If | None = None
) -> Json | None:
    """Revokes leases, even if the client is closed. The reply, if there is one, says whether `fence` still held."""
    timeout = min(transport.settings.timeout, timeout)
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
