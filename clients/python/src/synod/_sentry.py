"""Tells the holders of locks if someone has broken them. Renewals would notice that only later.

One job checks all of a client's locks with shared reads. A failure here loses no lock. A watch would be faster, but it
would keep a connection that the renewals may need.
"""

import contextlib

from ._data import Op
from ._errors import SynodError
from ._held import HeldLock
from ._runtime import Flag
from ._transport import Request, Transport

# The seconds between two checks.
CHECK_PAUSE = 0.25
LOCKS_PER_TXN = 500


def guard(transport: Transport, lock: HeldLock) -> None:
    """Looks after a lock until it is removed from `transport.held`."""
    if emptied := transport.held.add(lock):
        with contextlib.suppress(RuntimeError):  # no thread could be started
            transport.runtime.spawn(patrol(transport, emptied))


async def patrol(transport: Transport, emptied: Flag) -> None:
    while not (emptied.is_set() or transport.closed.is_set()):
        # A renewal that is near or running checks its lock too, and must find the connection free.
        due = [lock for lock in transport.held.all() if lock.until_renewal() > CHECK_PAUSE]
        for start in range(0, len(due), LOCKS_PER_TXN):
            with contextlib.suppress(SynodError):
                await check(transport, due[start : start + LOCKS_PER_TXN])

        await emptied.wait(CHECK_PAUSE)


async def check(transport: Transport, locks: list[HeldLock]) -> None:
    """Ends the locks that are lost."""
    fences = {"if": [lock.fence.json for lock in locks]}
    if (await transport.send_now(Request("POST", "/v1/txn", fences))).json["held"]:
        return

    gets = {"then": [Op.get(lock.key).json for lock in locks]}
    reply = (await transport.send_now(Request("POST", "/v1/txn", gets))).json
    for lock, answer in zip(locks, reply["answers"], strict=False):
        if answer["answer"] != "failed" and answer.get("version") != lock.token:
            lock.ended.set()
