"""A client for Synod's HTTP API: keys, transactions, watches, leases and locks. Begin with `Client`."""

from ._client import Client
from ._data import Answer, Change, Entry, Event, If, Op, Snapshot, TxnResult, to_bytes
from ._errors import CompactedError, LockHeldError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError
from ._lease import Lease, Lock

__all__ = [
    "Answer",
    "Change",
    "Client",
    "CompactedError",
    "Entry",
    "Event",
    "If",
    "Lease",
    "Lock",
    "LockHeldError",
    "NotDoneError",
    "Op",
    "Snapshot",
    "SynodError",
    "TxnResult",
    "UnavailableError",
    "UnknownOutcomeError",
    "to_bytes",
]
