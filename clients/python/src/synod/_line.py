"""A client's waiters for a lock. All have a place in the cluster's queue, but only the first ones need a connection.

Those *poll*: they wait for the lock at a node. The others are *parked*: a background job renews their leases.

The queue stands still if a parked waiter is at its head. So a waiter must not join it ahead of `POLLS_MAX` earlier
ones. It can pass only those that join at the same time: `DIRECT_MAX` that do so with their first poll, and fewer than
`JOINS_MAX` others. A waiter whose place was deleted starts over, so that the line keeps the order of the queue.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from ._runtime import Flag
from ._turns import Turns

DIRECT_MAX = 8
JOINS_MAX = 4
POLLS_MAX = DIRECT_MAX + JOINS_MAX


class Line:
    def __init__(self, new_flag: Callable[[], Flag]) -> None:
        self.length = 0
        self.joins = Turns(JOINS_MAX, new_flag)
        self.polls = Turns(POLLS_MAX, new_flag)


class Waiter:
    """A turn is None if the waiter has got it at once."""

    def __init__(self, line: Line) -> None:
        self.line = line
        self.must_join = False
        self.join_turn: Flag | None = None
        if line.length >= DIRECT_MAX:
            self.begin_join()
        self.poll_turn = line.polls.enter(self)
        line.length += 1

    def may_poll(self) -> bool:
        return not self.must_join and is_granted(self.poll_turn)

    async def await_join_turn(self, timeout: float) -> bool:
        """Returns whether the waiter may send its next request."""
        if not (self.must_join and self.join_turn):
            return True
        await self.join_turn.wait(timeout)
        return self.join_turn.is_set()

    def begin_join(self) -> None:
        self.must_join = True
        self.join_turn = self.line.joins.enter(self)

    def end_join(self) -> None:
        self.must_join = False
        self.line.joins.leave(self)

    def leave(self) -> None:
        self.line.length -= 1
        self.line.joins.leave(self)
        self.line.polls.leave(self)


def is_granted(turn: Flag | None) -> bool:
    return turn is None or turn.is_set()


class Lines:
    """The line of each lock that has waiters, and the leases of the parked ones."""

    def __init__(self, new_flag: Callable[[], Flag]) -> None:
        self._new_flag = new_flag
        self._mutex = threading.Condition()
        self._by_name: dict[str, Line] = {}
        self._parked: dict[str, tuple[float, float]] = {}  # for each lease, when its renewal is due, and how often
        self._has_renewer = False

    @contextlib.contextmanager
    def entered(self, name: str) -> Iterator[Waiter]:
        with self._mutex:
            if name not in self._by_name:
                self._by_name[name] = Line(self._new_flag)
            waiter = Waiter(self._by_name[name])
        try:
            yield waiter
        finally:
            with self._mutex:
                waiter.leave()
                if not waiter.line.length:
                    del self._by_name[name]
                    self._mutex.notify_all()

    def wake_all(self) -> None:
        """Lets each waiter notice that the client is closed, and give up its place."""
        with self._mutex:
            for line in self._by_name.values():
                line.joins.admit_all()
                line.polls.admit_all()

    def block_until_empty(self, timeout: float) -> None:
        with self._mutex:
            self._mutex.wait_for(lambda: not self._by_name, timeout)

    def park(self, lease: str, renewed: float, interval: float) -> bool:
        """Returns whether the caller must start the job that calls `take_due`."""
        with self._mutex:
            self._parked[lease] = (renewed + interval, interval)
            must_start = not self._has_renewer
            self._has_renewer = True
            return must_start

    def unpark(self, lease: str) -> None:
        with self._mutex:
            self._parked.pop(lease, None)

    def take_due(self) -> dict[str, float] | None:
        """The leases to renew now, with their intervals. None: no waiter is parked, and the job must end."""
        now = time.monotonic()
        with self._mutex:
            self._has_renewer = bool(self._parked)
            due = {lease: interval for lease, (at, interval) in self._parked.items() if at <= now}
            self._parked |= {lease: (now + interval, interval) for lease, interval in due.items()}
            return due if self._has_renewer else None
