"""Limits the bytes of the large requests that are under way. Further ones wait in the order of their arrival.

On a thin link, many at once would all run into the attempt timeout, and be sent again. So the limit follows what the
link has carried in half of that time.
"""

import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import NamedTuple

from ._runtime import Flag

# What a link of 4 Mbit/s carries in a second. The limit begins here, and never falls below.
THIN_LINK_BYTES = 1 << 19
# Smaller requests need no place, since 64 of them fit into the lowest limit.
SMALL_BYTES_MAX = THIN_LINK_BYTES // 64


class Place(NamedTuple):
    size: int
    load: int
    """The bytes under way when this request began, including its own."""
    began: float


class Window:
    def __init__(self, attempt_timeout: float, new_flag: Callable[[], Flag]) -> None:
        self._target = attempt_timeout / 2
        self._new_flag = new_flag
        self._mutex = threading.RLock()
        self._limit: float = THIN_LINK_BYTES
        self._load = 0
        self._running: dict[object, Place] = {}
        self._waiting: OrderedDict[object, tuple[int, Flag]] = OrderedDict()

    def enter(self, call: object, size: int) -> Flag:
        """Returns a flag that is set when the call may run."""
        flag = self._new_flag()
        with self._mutex:
            self._waiting[call] = (size, flag)
            self._admit()
        return flag

    def leave(self, call: object, has_succeeded: bool) -> None:
        """Ends a call's place or its wait."""
        with self._mutex:
            self._waiting.pop(call, None)
            if place := self._running.pop(call, None):
                self._load -= place.size
                self._adjust(place, has_succeeded)
            self._admit()

    def _adjust(self, place: Place, has_succeeded: bool) -> None:
        took = max(time.monotonic() - place.began, 1e-6)
        carried = place.load * self._target / took
        if took >= self._target:
            self._limit = max(THIN_LINK_BYTES, min(carried, self._limit))
        elif has_succeeded:  # a call can fail before the link has carried it
            self._limit = max(self._limit, min(carried, self._limit + place.size))

    def _admit(self) -> None:
        while self._waiting:
            call, (size, flag) = next(iter(self._waiting.items()))
            if self._running and self._load + size > self._limit:
                return
            del self._waiting[call]
            self._load += size
            self._running[call] = Place(size, self._load, time.monotonic())
            flag.set()
