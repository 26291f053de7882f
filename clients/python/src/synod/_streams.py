"""What the watches of one client share: turns for opening a stream, and the news that a node is frozen."""

import threading
import time
from collections.abc import Callable

from ._retry import SILENCE_MIN
from ._runtime import Flag
from ._turns import Turns

# So many streams are opened at once. Thousands of TLS handshakes would time out together, and begin again together.
OPENINGS_MAX = 16

Interrupt = Callable[[], None]


class Streams:
    def __init__(self, nodes: int, new_flag: Callable[[], Flag]) -> None:
        self.openings = Turns(OPENINGS_MAX, new_flag)
        self.heard = [0.0] * nodes
        """When each node last sent a response or an event."""
        self._mutex = threading.RLock()
        self._open: list[set[Interrupt]] = [set() for _ in range(nodes)]

    def add(self, node: int, interrupt: Interrupt) -> None:
        with self._mutex:
            self._open[node].add(interrupt)

    def remove(self, node: int, interrupt: Interrupt) -> None:
        with self._mutex:
            self._open[node].discard(interrupt)

    def on_unanswered(self, node: int, silence: float) -> None:
        """A call has left a node after waiting for `silence` seconds. Ends the node's streams if it is frozen."""
        # A node that has sent something during the second half of that wait is only slow.
        if silence < SILENCE_MIN or time.monotonic() - self.heard[node] < silence / 2:
            return

        with self._mutex:
            for interrupt in list(self._open[node]):
                interrupt()
