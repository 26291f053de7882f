"""Limits the connections of renewals. Those that find all turns taken wait, and then share transactions.

Each attempt timeout has its own queue, so that a short lease never waits while longer ones wait for a silent node.
"""

import threading
from collections import defaultdict, deque
from dataclasses import dataclass, field

from ._data import Json
from ._runtime import Flag

TURNS = 16
# If one of them has lost its lease, each repeats the request on a connection of its own.
RENEWALS_PER_TXN = 100


@dataclass
class Renewal:
    fence: Json
    action: Json
    lease_ended: Flag
    answered: Flag
    sent: float | None = None
    """When the shared request that has renewed the lease was sent. None: none has."""


@dataclass
class Queue:
    running: int = 0
    waiting: deque[Renewal] = field(default_factory=deque)


class Renewals:
    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._queues: dict[float, Queue] = defaultdict(Queue)

    def enter(self, attempt_timeout: float, renewal: Renewal) -> bool:
        """Returns whether the renewal has got a turn. The caller must then call `take` until that ends the turn."""
        with self._mutex:
            queue = self._queues[attempt_timeout]
            if queue.running == TURNS:
                queue.waiting.append(renewal)
                return False
            queue.running += 1
            return True

    def take(self, attempt_timeout: float) -> list[Renewal]:
        """The renewals for one transaction. If there are none, the turn ends."""
        with self._mutex:
            queue = self._queues[attempt_timeout]
            some = [queue.waiting.popleft() for _ in range(min(len(queue.waiting), RENEWALS_PER_TXN))]
            if not some:
                queue.running -= 1
            if not queue.running:
                del self._queues[attempt_timeout]
            return some
