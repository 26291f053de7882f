"""The locks that a client holds. `_sentry.py` has the job that checks them."""

import threading
from collections.abc import Callable
from dataclasses import dataclass

from ._data import If
from ._runtime import Flag


@dataclass(eq=False)
class HeldLock:
    key: str
    token: int
    ended: Flag
    """Set when the lock is released or lost."""
    until_renewal: Callable[[], float]
    """The seconds until the next renewal. They are negative while it runs."""

    @property
    def fence(self) -> If:
        return If.version(self.key, self.token)


class HeldLocks:
    def __init__(self, new_flag: Callable[[], Flag]) -> None:
        self._new_flag = new_flag
        self._mutex = threading.RLock()
        self._locks: set[HeldLock] = set()
        self._emptied = new_flag()

    def add(self, lock: HeldLock) -> Flag | None:
        """If it returns a flag, the caller must start a job that checks the locks until that flag is set."""
        with self._mutex:
            self._locks.add(lock)
            if len(self._locks) > 1:
                return None
            self._emptied = self._new_flag()
            return self._emptied

    def remove(self, lock: HeldLock) -> None:
        with self._mutex:
            self._locks.discard(lock)
            if not self._locks:
                self._emptied.set()

    def all(self) -> list[HeldLock]:
        with self._mutex:
            return list(self._locks)
