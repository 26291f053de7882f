"""Limits how many calls use the network at once. The others wait in the order of their arrival."""

import threading
from collections import OrderedDict
from collections.abc import Callable

from ._runtime import Flag


class Turns:
    def __init__(self, places: int, new_flag: Callable[[], Flag]) -> None:
        self.running: set[object] = set()
        self._places = places
        self._new_flag = new_flag
        self._mutex = threading.RLock()
        self._waiting: OrderedDict[object, Flag] = OrderedDict()

    def enter(self, call: object) -> Flag | None:
        """Returns None if the call may run now, or else a flag that is set when it may."""
        with self._mutex:
            if len(self.running) < self._places:
                self.running.add(call)
                return None
            return self._waiting.setdefault(call, self._new_flag())

    def leave(self, call: object) -> None:
        """Ends a call's turn or its wait."""
        with self._mutex:
            self.running.discard(call)
            self._waiting.pop(call, None)
            if self._waiting and len(self.running) < self._places:
                first, flag = self._waiting.popitem(last=False)
                self.running.add(first)
                flag.set()

    def admit_all(self) -> None:
        """Ends all waits, whatever the limit."""
        with self._mutex:
            for flag in self._waiting.values():
                flag.set()
