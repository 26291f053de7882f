"""The leases of callers that have given up on a lock, until a background job revokes them.

Their places block the lock's queue, so the revocations do not wait behind the client's ordinary calls. They share
transactions, and so need few connections.
"""

import threading
from dataclasses import dataclass

from ._runtime import Flag

SENDERS_MAX = 8
LEASES_PER_TXN = 500


@dataclass
class Withdrawal:
    lease: str
    ended: Flag
    is_confirmed: bool = False


class Withdrawals:
    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._unsent: list[Withdrawal] = []
        self._senders = 0

    def add(self, withdrawal: Withdrawal) -> bool:
        """Returns whether the caller must start a job that calls `take`."""
        with self._mutex:
            self._unsent.append(withdrawal)
            if self._senders == SENDERS_MAX:
                return False
            self._senders += 1
            return True

    def take(self) -> list[Withdrawal]:
        """The withdrawals for one transaction. If there are none, the job must end."""
        with self._mutex:
            some = self._unsent[:LEASES_PER_TXN]
            del self._unsent[:LEASES_PER_TXN]
            if not some:
                self.end_sender()
            return some

    def end_sender(self) -> None:
        with self._mutex:
            self._senders -= 1
