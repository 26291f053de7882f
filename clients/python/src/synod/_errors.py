"""Every failure of a call is either a `NotDoneError` or an `UnknownOutcomeError`."""


class SynodError(Exception):
    """A failed operation. `code` is a stable name, such as `forbidden`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class UnknownOutcomeError(SynodError):
    """The write may have run, or may still run."""


class NotDoneError(SynodError):
    """The operation has changed nothing, and never will."""


class UnavailableError(NotDoneError):
    """No node could serve the operation in time. It is safe to try again."""


class CompactedError(NotDoneError):
    """The nodes no longer have the revision that a watch or a list needs."""


class LockHeldError(NotDoneError):
    """Someone else had the lock, or was ahead in its queue, for the whole wait."""


class LeaseLostError(SynodError):
    """A lease was lost within its `with` block, which has not noticed that. Its keys may have been gone meanwhile."""


class LockLostError(SynodError):
    """A lock was lost before its release. What its block has done stays done."""
