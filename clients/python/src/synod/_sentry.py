"""Tells the holders of locks at once if someone has broken them. Renewals would notice that only later.

One job checks all of a client's locks with shared reads, and gives the oldest ones a watch. A lock with a watch is
checked less often, but still is, because a watch at a paused node reports nothing. A failure here loses no lock.
"""

from __future__ import annotations

import contextlib
import itertools

from ._data import Op, escape
from ._errors import SynodError
from ._held import HeldLock
from ._runtime import Flag
from ._transport import Request, Transport
from ._watch import SILENCE_MAX, Stream

# The seconds between two checks of the locks that have no watch.
CHECK_PAUSE = 0.25
# One in so many checks includes all locks, and starts watches. A watch uses up a connection, so few brief locks should
# get one.
FULL_CHECK_EVERY = 4
LOCKS_PER_TXN = 500


def guard(transport: Transport, lock: HeldLock) -> None:
    """Looks after a lock until it is removed from `transport.held`."""
    if emptied := transport.held.add(lock):
        with contextlib.suppress(RuntimeError):  # no thread could be started
            transport.runtime.spawn(patrol(transport, emptied))


async def patrol(transport: Transport, emptied: Flag) -> None:
    for number in itertools.count(1):
        is_full = number % FULL_CHECK_EVERY == 0
        due = transport.held.due(includes_watched=is_full)
        for start in range(0, len(due), LOCKS_PER_TXN):
            locks = due[start : start + LOCKS_PER_TXN]
            revision = await check(transport, locks)
            if is_full and revision is not None:
                start_watches(transport, locks, revision)

        await emptied.wait(CHECK_PAUSE)
        if emptied.is_set() or transport.closed.is_set():
            return


async def check(transport: Transport, locks: list[HeldLock]) -> int | None:
    """Ends the locks that are lost. If none is, it returns a revision at which all were held."""
    try:
        fences = {"if": [lock.fence.json for lock in locks]}
        reply = (await transport.send_now(Request("POST", "/v1/txn", fences))).json
        if reply["held"]:
            return int(reply["revision"])

        gets = {"then": [Op.get(lock.key).json for lock in locks]}
        reply = (await transport.send_now(Request("POST", "/v1/txn", gets))).json
    except SynodError:
        return None

    for lock, answer in zip(locks, reply["answers"], strict=False):
        if answer["answer"] != "failed" and answer.get("version") != lock.token:
            lock.ended.set()
    return None


def start_watches(transport: Transport, locks: list[HeldLock], revision: int) -> None:
    for lock in locks:
        if transport.held.begin_watch(lock):
            try:
                transport.runtime.spawn(watch(transport, lock, revision))
            except RuntimeError:  # no thread could be started
                transport.held.end_watch(lock)


async def watch(transport: Transport, lock: HeldLock, after: int) -> None:
    """Follows one stream. Any change of the key breaks the fence, and a release is such a change too."""
    stream = Stream(transport, "key=" + escape(lock.key), is_optional=True)
    try:
        await stream.open(f"&after={after}")
        while not lock.ended.is_set() and (event := await stream.next(SILENCE_MAX)):
            if event[0] == "change":
                lock.ended.set()
    except SynodError:
        pass
    finally:
        stream.close()
        transport.held.end_watch(lock)
