"""Limits how many calls, and how many bytes, are under way. Further calls wait in the order of their arrival."""

import threading
import time
from collections import OrderedDict
from collections.abc import Callable

from ._channel import SMALL_BYTES_MAX
from ._runtime import Flag

# What a link of 4 Mbit/s carries in a second. Small requests need no place in the window, since 64 of them fit.
THIN_LINK_BYTES = 64 * SMALL_BYTES_MAX


class Turns:
    def __init__(self, limit: float, new_flag: Callable[[], Flag]) -> None:
        self._limit = limit
        self._new_flag = new_flag
        self._mutex = threading.RLock()
        self._load = 0
        # Each running call has its size, the load including that size, and the time when it began.
        self._running: dict[object, tuple[int, int, float]] = {}
        self._waiting: OrderedDict[object, tuple[int, Flag]] = OrderedDict()

    def enter(self, call: object, size: int) -> Flag | None:
        """Returns None if the call may run now, or else a flag that is set when it may."""
        with self._mutex:
            if call in self._running or (not self._waiting and self._admit(call, size)):
                return None
            return self._waiting.setdefault(call, (size, self._new_flag()))[1]

    def leave(self, call: object) -> None:
        """Ends a call's turn or its wait."""
        with self._mutex:
            self._waiting.pop(call, None)
            if place := self._running.pop(call, None):
                self._load -= place[0]
            while self._waiting:
                first, (size, flag) = next(iter(self._waiting.items()))
                if not self._admit(first, size):
                    return
                del self._waiting[first]
                flag.set()

    def _admit(self, call: object, size: int) -> bool:
        if self._running and self._load + size > self._limit:
            return False
        self._load = self._load + size if self._running else size
        self._running[call] = (size, self._load, time.monotonic())
        return True


class Window(Turns):
    """On a thin link, many large requests at once would all run into the attempt timeout, and be sent again. So the
    limit follows the bytes that the link has carried in half of that time.
    """

    def adjust(self, call: object, has_succeeded: bool, attempt_timeout: float) -> None:
        with self._mutex:
            if not (place := self._running.get(call)):
                return
            size, load, began = place
            took = max(time.monotonic() - began, 1e-6)
            carried = load * attempt_timeout / 2 / took
            if took >= attempt_timeout / 2:
                self._limit = max(THIN_LINK_BYTES, min(carried, self._limit))
            elif has_succeeded:  # a call can fail before the link has carried it
                self._limit = max(self._limit, min(carried, self._limit + size))
