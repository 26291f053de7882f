"""Renews leases and locks together, and tells their holders if someone has broken a lock."""

import json
import math
import time

from ._channel import Call
from ._codec import GET, POST, encode_json
from ._data import Json, field, milliseconds, text_of, to_bytes
from ._errors import SynodError, UnavailableError
from ._lanes import LOCKS
from ._lease import Hold
from ._transport import WAIT_MS_MAX, Reply, Request, Transport

# Parts of the TTL. They leave time to try three nodes before the lease counts as lost.
RENEW_AFTER = 0.25
ATTEMPT = 0.2
# Renewals that fall due within this part of the TTL share a request.
TICK = 0.05
HOLDS_PER_REQUEST = 500
# Many locks are released within these seconds, and then cost no guard. It is also how often the guards are read.
GUARD_AFTER = 0.25


def attempt_timeout(transport: Transport, ttl: float) -> float:
    return min(transport.settings.attempt_timeout, ATTEMPT * ttl)


def post(transport: Transport, path: bytes, fields: Json, ttl: float, deadline: float | None) -> Request:
    body = encode_json(fields).encode()
    return Request(
        POST, path, body=body, lane=LOCKS, deadline=deadline, attempt_timeout=attempt_timeout(transport, ttl)
    )


async def grant(transport: Transport, prefix: str, ttl: float, deadline: float | None) -> Reply:
    # A repeat makes a new lease, so the reply's `sent` is right for it. The unused one has no keys, and expires.
    fields = {"ttl_ms": milliseconds(ttl), **field("prefix", prefix)}
    return await transport.send(post(transport, b"/v1/leases", fields, ttl, deadline))


async def send_renewal(transport: Transport, holds: list[str], ttl: float, deadline: float) -> Reply:
    return await transport.send_now(post(transport, b"/v1/renewals", {"holds": holds}, ttl, deadline))


async def new_lease(transport: Transport, prefix: str, ttl: float) -> Hold:
    reply = await grant(transport, prefix, ttl, None)
    return keep(transport, Hold(transport, text_of(reply.json(), "id"), reply.json(), ttl, reply.sent))


def keep(transport: Transport, hold: Hold) -> Hold:
    """Each size of TTL has its own job, so that a short lease never waits while longer ones wait for a silent node."""
    size = math.floor(math.log2(hold.ttl))
    with transport.holds_mutex:
        if size not in transport.holds:
            transport.runtime.spawn(keep_all(transport, size, hold.ttl))
        transport.holds.setdefault(size, set()).add(hold)
    return hold


async def keep_all(transport: Transport, size: int, ttl: float) -> None:
    renews_at = 0.0
    try:
        while holds := await next_round(transport, size, min(GUARD_AFTER, TICK * ttl)):
            if (now := time.monotonic()) >= renews_at:
                renews_at = now + TICK * ttl
                due = [hold for hold in holds if hold.renewed + (RENEW_AFTER - TICK) * hold.ttl <= now]
                for start in range(0, len(due), HOLDS_PER_REQUEST):
                    await renew(transport, due[start : start + HOLDS_PER_REQUEST])
            await read_guards(transport, holds)
            await open_guards(transport, holds, attempt_timeout(transport, ttl))
    except BaseException:
        with transport.holds_mutex:
            for hold in transport.holds.pop(size, ()):
                hold.ended.set()
        raise


async def next_round(transport: Transport, size: int, pause: float) -> list[Hold]:
    """Returns the holds that have not ended. If there are none, the job must end."""
    await transport.closed.wait(pause)
    with transport.holds_mutex:
        holds: set[Hold] = transport.holds[size]
        for hold in [hold for hold in holds if hold.left() <= 0]:
            hold.ended.set()
            hold.drop_guard()
            holds.remove(hold)
        if not holds:
            del transport.holds[size]
        return list(holds)


async def renew(transport: Transport, holds: list[Hold]) -> None:
    """Keeps trying through an outage, while any of the holds lasts."""
    while holds := [hold for hold in holds if hold.left() > 0]:
        names = [hold.grant["hold"] for hold in holds]
        deadline = time.monotonic() + min(transport.settings.timeout, *(hold.left() for hold in holds))
        try:
            reply = await send_renewal(transport, names, min(hold.ttl for hold in holds), deadline)
        except UnavailableError:
            continue
        except SynodError:
            for hold in [] if transport.closed.is_set() else holds:
                hold.on_lost()
            return

        for index in reply.json()["lost"]:
            holds[index].on_lost()
        for hold in holds:
            hold.on_renewed(reply.sent)
        return


async def read_guards(transport: Transport, holds: list[Hold]) -> None:
    """Renewals would notice a broken lock only later. A guard that fails loses no lock, and is opened again."""
    guards = {hold: guard for hold in holds if (guard := hold.guard)}
    for channel in {channel for channel, _ in guards.values()}:
        await channel.wait(Call(), 0)

    for hold, (channel, call) in guards.items():
        if call.answers or call.failure:
            hold.drop_guard()
            if isinstance(result := channel.result_of(call), SynodError):
                transport.leave(channel, result)
            elif not json.loads(result)["held"]:
                hold.on_lost()


async def open_guards(transport: Transport, holds: list[Hold], patience: float) -> None:
    latest = time.monotonic() - GUARD_AFTER
    if not (locks := [hold for hold in holds if hold.is_lock and not hold.guard and hold.began <= latest]):
        return
    channel = await transport.lanes.open(LOCKS, transport.lanes.nodes[LOCKS], patience, math.inf)
    if isinstance(channel, SynodError):
        return

    for lock in locks:
        call = Call(patience)
        request = Request(GET, b"/v1/holds/?wait_ms=%d" % WAIT_MS_MAX, to_bytes(lock.grant["hold"]))
        channel.start(call, request.encode(settles=False))
        lock.guard = channel, call
