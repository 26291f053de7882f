"""Waits for a lock in the cluster's queue."""

import contextlib
import math
import socket
import time
from dataclasses import dataclass

from ._data import If, Op, escape, field
from ._errors import LockHeldError, NotDoneError, SynodError, UnavailableError
from ._lease import RENEW_AFTER, Keeper, attempt_timeout, grant, revoke
from ._line import Waiter
from ._runtime import CLEANUP_SECONDS_MAX
from ._transport import Reply, Request, Transport
from ._withdrawals import LEASES_PER_TXN, Withdrawal

# The longest wait of one lock request, in seconds. A paused node is noticed only after it.
POLL_MAX = 5.0
# How often the leases of parked waiters are looked at. A lock's TTL is at least 3 s.
RENEWAL_TICK = 0.25
# A parked waiter repeats its request now and then, because it can reach the head of the queue if someone deletes the
# places of others. A node reads the whole queue for that, so only about this many do it in the time of one poll.
RECHECKS_PER_POLL = 32


async def acquire(
    transport: Transport, name: str, ttl: float, holder: str | None, wait: float | None, is_strict: bool
) -> tuple[Keeper, int]:
    """Waits for a lock, and returns it with its token."""
    wait = math.inf if wait is None else wait
    if math.isnan(wait):
        raise ValueError("wait is a number of seconds, or None")
    holder = socket.gethostname() if holder is None else holder
    if wait <= 0:
        return await Claim(transport, name, ttl, holder, is_strict).run()
    until = time.monotonic() + wait
    while True:
        try:
            with transport.lines().entered(name) as waiter:
                return await Claim(transport, name, ttl, holder, is_strict, waiter, until).run()
        except UnavailableError:  # if time is left, the waiter has lost its lease or its place
            if time.monotonic() >= until:
                raise


@dataclass
class Claim:
    """Asks for a lock with one lease. Without a waiter, it asks once."""

    transport: Transport
    name: str
    ttl: float
    holder: str
    is_strict: bool
    waiter: Waiter | None = None
    until: float = -math.inf
    _parked_lease: str | None = None

    async def run(self) -> tuple[Keeper, int]:
        waiter = self.waiter
        lease = None
        joined = None
        try:
            while not waiter or await waiter.await_join_turn(self._left()):
                try:
                    lease = lease or (await grant(self.transport, f"lock/{self.name}/", self.ttl, self._deadline()))[0]
                    reply = await self._ask(lease)
                except UnavailableError:
                    if self._left() <= 0:
                        raise
                    continue
                except NotDoneError as error:
                    if error.code != "no_lease":
                        raise
                    lease = None
                    raise UnavailableError(error.code, "the lease expired during the wait for the lock") from None
                if reply.json["held"]:
                    token = reply.json["token"]
                    fence = If.version("lock/" + self.name, token)
                    return Keeper(self.transport, lease, self.ttl, reply.sent, fence, self.is_strict), token
                if not waiter or self._left() <= 0:
                    raise self._held_error()
                if joined and joined != reply.json.get("joined", joined):
                    raise UnavailableError("no_place", "the place in the lock's queue was deleted")
                joined = reply.json.get("joined", joined)
                waiter.end_join()
                await self._park(waiter, lease, reply.sent)
        except BaseException as failure:
            if lease and not isinstance(failure, GeneratorExit):  # a coroutine that is being destroyed cannot await
                await withdraw(self.transport, lease)
            raise
        finally:
            if self._parked_lease:
                self.transport.lines().unpark(self._parked_lease)
        # The wait has ended behind other waiters of this client. Any answer tells a taken lock from an outage.
        if not (lease and await withdraw(self.transport, lease)):
            body = {"then": [Op.get("lock/" + self.name).json]}
            await self.transport.send(Request("POST", "/v1/txn", body, deadline=self._deadline()))
        raise self._held_error()

    def _held_error(self) -> LockHeldError:
        return LockHeldError("lock_held", f"the lock {self.name!r} is taken")

    def _left(self) -> float:
        return self.until - time.monotonic()

    def _deadline(self) -> float | None:
        """The last request of a limited wait gets the time of one attempt. Otherwise, the client's timeout applies."""
        return self.until + self.transport.settings.attempt_timeout if math.isfinite(self.until) else None

    def _poll_max(self) -> float:
        return min(RENEW_AFTER * self.ttl, POLL_MAX)

    async def _ask(self, lease: str) -> Reply:
        """Each request renews the lease, which keeps the place in the queue."""
        poll = max(0, min(self._poll_max(), self._left())) if self.waiter and self.waiter.may_poll() else 0
        body = {"holder": self.holder, "keep_place": self.waiter is not None, "wait_ms": math.ceil(poll * 1000)}
        request = Request("POST", "/v1/locks/" + escape(self.name), field("lease", lease) | body, is_long_poll=poll > 0)
        request.deadline = min(time.monotonic() + poll + self.transport.settings.timeout, self._deadline() or math.inf)
        request.attempt_timeout = poll + attempt_timeout(self.transport, self.ttl)
        return await self.transport.send_now(request)

    async def _park(self, waiter: Waiter, lease: str, renewed: float) -> None:
        """Returns when the waiter may poll, or must repeat its join."""
        if not waiter.poll_turn or waiter.poll_turn.is_set():
            return
        self._parked_lease = lease
        if self.transport.lines().park(lease, renewed, RENEW_AFTER * self.ttl):
            self.transport.runtime.spawn(renew_parked(self.transport))
        recheck = self._poll_max() * (1 + waiter.line.length / RECHECKS_PER_POLL)
        await waiter.poll_turn.wait(min(recheck, self._left()))
        if not waiter.may_poll():
            waiter.begin_join()


async def renew_parked(transport: Transport) -> None:
    """It ignores failures. A waiter learns from its next request if its lease has expired."""
    while not transport.closed.is_set() and (due := transport.lines().take_due()) is not None:
        actions = [{"op": "keep_alive", **field("lease", lease)} for lease in due]
        for start in range(0, len(actions), LEASES_PER_TXN):
            request = Request("POST", "/v1/txn", {"then": actions[start : start + LEASES_PER_TXN]})
            request.attempt_timeout = attempt_timeout(transport, min(due.values()) / RENEW_AFTER)
            with contextlib.suppress(SynodError):
                await transport.send_now(request)
        await transport.closed.wait(RENEWAL_TICK)


async def withdraw(transport: Transport, lease: str) -> bool:
    """Revokes a lease, and returns whether a node has confirmed that. In an outage, it goes on in the background."""
    withdrawal = Withdrawal(lease, transport.runtime.flag())
    if transport.withdrawals.add(withdrawal):
        try:
            await transport.runtime.clean_up(send_withdrawals(transport), 0)
        except RuntimeError:  # no thread could be started
            transport.withdrawals.end_sender()
            raise
    await withdrawal.ended.wait(CLEANUP_SECONDS_MAX)
    return withdrawal.is_confirmed


async def send_withdrawals(transport: Transport) -> None:
    try:
        while some := transport.withdrawals.take():
            reply = await revoke(transport, [withdrawal.lease for withdrawal in some])
            for withdrawal in some:
                withdrawal.is_confirmed = reply is not None
                withdrawal.ended.set()
    except BaseException:
        transport.withdrawals.end_sender()
        raise
