"""The locks that a client holds, and which of them have a watch. `_sentry.py` has the jobs that look after them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass

from ._data import If
from ._runtime import Flag

# Each watch takes a connection.
WATCHES_MAX = 8


@dataclass(eq=False)
class HeldLock:
    key: str
    token: int
    ended: Flag
    """Set when the lock is released or lost."""

    @property
    def fence(self) -> If:
        return If.version(self.key, self.token)


class HeldLocks:
    def __init__(self, new_flag: Callable[[], Flag]) -> None:
        self._new_flag = new_flag
        self._mutex = threading.RLock()
        self._locks: dict[HeldLock, None] = {}  # the oldest first
        self._watched: set[HeldLock] = set()
        self._emptied = new_flag()

    def add(self, lock: HeldLock) -> Flag | None:
        """If it returns a flag, the caller must start a job that checks the locks until that flag is set."""
        with self._mutex:
            self._locks[lock] = None
            if len(self._locks) > 1:
                return None
            self._emptied = self._new_flag()
            return self._emptied

    def remove(self, lock: HeldLock) -> None:
        with self._mutex:
            self._locks.pop(lock, None)
            if not self._locks:
                self._emptied.set()

    def due(self, includes_watched: bool) -> list[HeldLock]:
        with self._mutex:
            return [lock for lock in self._locks if includes_watched or lock not in self._watched]

    def begin_watch(self, lock: HeldLock) -> bool:
        """Returns whether the caller must start a watch, and call `end_watch` when that is over."""
        with self._mutex:
            if lock.ended.is_set() or lock in self._watched or len(self._watched) == WATCHES_MAX:
                return False
            self._watched.add(lock)
            return True

    def end_watch(self, lock: HeldLock) -> None:
        with self._mutex:
            self._watched.discard(lock)
