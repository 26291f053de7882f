"""Waits for a lock in the cluster's queue."""

import math
import socket
import time

from ._codec import DELETE, POST
from ._data import Json, field, text_of, to_bytes, whole_number
from ._errors import LockHeldError, NotDoneError, UnavailableError
from ._lanes import LOCKS
from ._lease import Hold, clean_up
from ._renewals import RENEW_AFTER, attempt_timeout, grant, keep, send_renewal
from ._runtime import CLEANUP_SECONDS_MAX
from ._transport import Request, Transport


class Claim:
    """Asks for a lock until it is held or the wait is over, and at least once."""

    def __init__(
        self, transport: Transport, name: str, ttl: float, holder: str | None, wait: float | None, holders: int
    ) -> None:
        wait = math.inf if wait is None else wait
        if math.isnan(wait):
            raise ValueError("wait is a number of seconds, or None")
        self._transport = transport
        self._name = name
        self._ttl = ttl
        self._until = time.monotonic() + wait if wait > 0 else -math.inf
        self._lease: str | None = None
        self._fields: Json = {
            "holder": socket.gethostname() if holder is None else holder,
            "keep_place": bool(wait > 0),
        }
        if whole_number("holders", holders, 1) > 1:
            self._fields["holders"] = holders

    async def acquire(self, is_strict: bool) -> Hold:
        transport = self._transport
        transport.forget_parent()
        has_left = transport.runtime.flag()
        try:
            transport.claims.add(has_left)
            while True:
                try:
                    if hold := await self._ask(is_strict):
                        return keep(transport, hold)
                    if time.monotonic() >= self._until:
                        raise LockHeldError("lock_held", f"the lock {self._name!r} is taken")
                except UnavailableError:
                    if time.monotonic() >= self._until:
                        raise
        except BaseException as failure:
            # Revoking the lease gives up the place in the queue, and defeats a request that is still on its way.
            if self._lease and not isinstance(failure, GeneratorExit):  # a coroutine being destroyed cannot await
                revocation = clean_up(transport, Request(DELETE, b"/v1/leases/", to_bytes(self._lease)), self._ttl)
                await transport.runtime.clean_up(revocation, CLEANUP_SECONDS_MAX)
            raise
        finally:
            transport.claims.discard(has_left)
            has_left.set()

    async def _ask(self, is_strict: bool) -> Hold | None:
        transport = self._transport
        if not self._lease:
            deadline = self._deadline() if math.isfinite(self._until) else None
            reply = await grant(transport, f"lock/{self._name}/", self._ttl, deadline)
            self._lease = text_of(reply.json(), "id")

        request = Request(POST, b"/v1/locks/", to_bytes(self._name), lane=LOCKS, deadline=self._deadline())
        request.wait = self._fields | field("lease", self._lease), self._until
        request.attempt_timeout = attempt_timeout(transport, self._ttl)
        try:
            reply = await transport.send_now(request)
        except NotDoneError as error:
            if error.code != "no_lease":
                raise
            self._lease = None
            raise UnavailableError(error.code, "the lease expired during the wait for the lock") from None
        if not (answer := reply.json())["held"]:
            return None

        # The TTL counts from when the request was sent, so after a long wait the lock would arrive nearly lost.
        if time.monotonic() - reply.sent > RENEW_AFTER * self._ttl:
            reply = await send_renewal(transport, [answer["hold"]], self._ttl, self._deadline())
            if reply.json()["lost"]:
                raise UnavailableError("lock_lost", "the lock was lost as soon as it was granted")
        return Hold(transport, self._lease, answer, self._ttl, reply.sent, is_strict)

    def _deadline(self) -> float:
        """The last request of a limited wait gets the time of one attempt."""
        settings = self._transport.settings
        limit = self._until + settings.attempt_timeout if math.isfinite(self._until) else math.inf
        return min(limit, time.monotonic() + settings.timeout)
