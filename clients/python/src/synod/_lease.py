"""Leases that renew themselves, and the locks that rest on them."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from typing import TYPE_CHECKING
from urllib.parse import quote

from ._data import If, field, milliseconds, text_of, to_bytes
from ._errors import LockHeldError, NotDoneError, SynodError, UnavailableError
from ._transport import Request, Transport

if TYPE_CHECKING:
    from typing_extensions import Self

# Parts of the TTL. They leave time to try three nodes before the lease counts as lost, and time to stop after that.
RENEW_AFTER = 0.25
ATTEMPT = 0.2
LOST_AFTER = 0.7
# The longest wait of one lock request, in seconds. A paused node is noticed only after it.
POLL_MAX = 5.0


class Lease:
    """A lease that a thread renews until it is released or lost. Leaving a `with` block releases it."""

    def __init__(self, transport: Transport, lease: str, ttl: float, renewed: float, fence: If) -> None:
        self.id = lease
        self.fence = fence
        """A condition for transactions. It holds only while the cluster still has this lease or lock."""
        self._transport = transport
        self._ttl = ttl
        self._renewed = renewed
        self._ended = threading.Event()
        self._mutex = threading.RLock()
        threading.Thread(target=self._renew, name="synod-lease", daemon=True).start()

    @property
    def held(self) -> bool:
        """Turns false for good on release, on loss, or when 70% of the TTL has passed without a renewal."""
        return self._left() > 0

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `held` is false, for at most `timeout` seconds. Returns whether it is false."""
        until = math.inf if timeout is None else time.monotonic() + timeout
        while (left := min(self._left(), until - time.monotonic())) > 0:
            self._ended.wait(left)
        return not self.held

    def release(self) -> None:
        """Revokes the lease, which deletes its keys. If the cluster cannot be reached, the lease expires instead."""
        self._ended.set()
        revoke(self._transport, self.id, self._ttl)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()

    def _left(self) -> float:
        """Reads the clock, so that the answer is right even if the renewing thread is stuck."""
        with self._mutex:
            return 0 if self._ended.is_set() else self._renewed + LOST_AFTER * self._ttl - time.monotonic()

    def _renew(self) -> None:
        body = {"if": [self.fence.json], "then": [{"op": "keep_alive", **field("lease", self.id)}]}
        attempt = attempt_timeout(self._transport, self._ttl)
        with contextlib.suppress(SynodError):
            while not self.wait_lost(self._renewed + RENEW_AFTER * self._ttl - time.monotonic()):
                request = Request("POST", "/v1/txn", body, timeout=self._left(), attempt_timeout=attempt)
                reply = self._transport.send(request)
                with self._mutex:
                    if not (reply.json["held"] and self.held):
                        break
                    self._renewed = reply.sent
        self._ended.set()


class Lock(Lease):
    """A lock that is held. Its `token` is larger than that of every earlier holder."""

    def __init__(self, transport: Transport, lease: str, ttl: float, renewed: float, name: str, token: int) -> None:
        self.token = token
        super().__init__(transport, lease, ttl, renewed, If.version("lock/" + name, token))


def attempt_timeout(transport: Transport, ttl: float) -> float:
    return min(transport.attempt_timeout, ATTEMPT * ttl)


def grant(transport: Transport, prefix: str, ttl: float) -> tuple[str, float]:
    """The id of a new lease, and a time before its TTL began."""
    # A repeat makes a new lease, so `sent` is right for it. The unused one has no keys, and expires.
    body = {"ttl_ms": milliseconds(ttl), **field("prefix", prefix)}
    reply = transport.send(Request("POST", "/v1/leases", body, attempt_timeout=attempt_timeout(transport, ttl)))
    return text_of(reply.json, "id"), reply.sent


def revoke(transport: Transport, lease: str, ttl: float) -> None:
    body = {"then": [{"op": "revoke", **field("lease", lease)}]}
    with contextlib.suppress(SynodError):
        transport.send(Request("POST", "/v1/txn", body, timeout=min(transport.timeout, ttl)))


def acquire(transport: Transport, name: str, holder: str, ttl: float, wait: float) -> Lock:
    until, lease = time.monotonic() + wait, None
    try:
        while True:
            error: SynodError
            try:
                lease = lease or grant(transport, f"lock/{name}/", ttl)[0]
                # Each request renews the lease, which keeps the place in the queue.
                poll = max(0, min(RENEW_AFTER * ttl, POLL_MAX, until - time.monotonic()))
                body = {**field("lease", lease), "holder": holder, "wait_ms": math.ceil(poll * 1000)}
                request = Request("POST", "/v1/locks/" + quote(to_bytes(name), safe=""), body)
                request.timeout = poll + transport.timeout
                request.attempt_timeout = poll + attempt_timeout(transport, ttl)
                reply = transport.send(request)
                if reply.json["held"]:
                    return Lock(transport, lease, ttl, reply.sent, name, reply.json["token"])
                error = LockHeldError("lock_held", f"the lock {name!r} is taken")
            except UnavailableError as failure:
                error = failure
            except NotDoneError as failure:
                if failure.code != "no_lease":
                    raise
                lease, error = None, UnavailableError(failure.code, "the lease expired during the wait for the lock")
            if time.monotonic() >= until:
                raise error
    except BaseException:
        if lease:
            revoke(transport, lease, ttl)
        raise
