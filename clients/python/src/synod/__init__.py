"""A client for Synod: keys, transactions, watches, leases and locks. Begin with `Client`."""

from ._client import Client, Lease, Lock
from ._data import Answer, Change, Entry, Event, Holder, If, Op, Snapshot, TxnResult, to_bytes
from ._errors import (
    CompactedError,
    LeaseLostError,
    LockHeldError,
    LockLostError,
    NotDoneError,
    SynodError,
    UnavailableError,
    UnknownOutcomeError,
)

__all__ = [
    "Answer",
    "Change",
    "Client",
    "CompactedError",
    "Entry",
    "Event",
    "Holder",
    "If",
    "Lease",
    "LeaseLostError",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "NotDoneError",
    "Op",
    "Snapshot",
    "SynodError",
    "TxnResult",
    "UnavailableError",
    "UnknownOutcomeError",
    "to_bytes",
]
