"""The rule for retries, without I/O. `clients/tests/retries.json` has its cases, for every language."""

from typing import NamedTuple

from ._errors import CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError

# A cancellation counts against a node that has been silent for so many seconds. Callers with short deadlines must get
# away from a dead node, but a program also cancels calls that a healthy node is about to answer.
SILENCE_MIN = 0.25
# These refusals can come from one node's own files, address or release, so they are final only when all have refused.
MISCONFIGURED = ("tls", "unauthorized", "wrong_cluster", "old_node")


class State(NamedTuple):
    """What a call knows before an attempt."""

    nodes: int
    node: int
    is_write: bool
    may_have_run: bool = False
    settles: bool = False
    """An attempt asks whether the write has run, instead of repeating it."""
    failures: int = 0
    timeouts: int = 0
    refused: frozenset[int] = frozenset()
    """The nodes that lack the revision, or are misconfigured."""
    is_accepted: bool = False
    """A node has answered without refusing the client."""
    error: SynodError | None = None
    """The failure that best explains why the call has no result."""

    def patience(self) -> int:
        """In attempt timeouts. If every node has timed out, the request may just be large or the network slow."""
        return 1 + self.timeouts // self.nodes

    def verdict(self) -> SynodError:
        """The error of a call that ends now."""
        error = self.error or UnavailableError("timeout", "no time was left for a request")
        if self.may_have_run:
            return UnknownOutcomeError(error.code, f"the write may have run: {error.message}")

        # Watches and locks retry an outage for ever, so a node that is down must not hide a wrong secret or cluster.
        is_refused_by_all = self.refused and self.failures >= self.nodes and not self.is_accepted
        if is_refused_by_all and error.code in MISCONFIGURED and error.code != "tls":
            return NotDoneError(error.code, error.message)
        return error


class Result(NamedTuple):
    """An attempt that has not completed its call."""

    error: SynodError
    is_closing: bool = False
    """The last quarter of the call's time has begun."""
    is_late: bool = False
    """The call's deadline has cut the attempt short."""
    is_cancelled: bool = False
    silence: float = 0
    """The seconds since the node's first unanswered attempt began."""


class Step(NamedTuple):
    state: State
    is_final: bool = False
    leaves: bool = False
    """Later calls begin at another node."""
    pause: float = 0


def next_step(state: State, result: Result) -> Step:
    error = result.error
    if isinstance(error, UnknownOutcomeError):
        state = state._replace(may_have_run=state.is_write)
        error = transient(error)
    if result.is_cancelled:
        return Step(state._replace(error=error), is_final=True, leaves=result.silence >= SILENCE_MIN)

    if error.code == "never_ran":  # and no copy of the write can run any more
        return Step(state._replace(may_have_run=False), is_final=True)

    if not isinstance(error, UnavailableError):
        state = state._replace(refused=state.refused | {state.node})
        if error.code not in ("compacted", *MISCONFIGURED) or len(state.refused) == state.nodes:
            return refuse(state, error)
    return move_on(state, transient(error) if error.code in MISCONFIGURED else error, result)


def refuse(state: State, error: SynodError) -> Step:
    """A refusal speaks only for its own attempt, so a write in doubt is settled before its call ends."""
    if state.settles:
        return Step(state, is_final=True)
    return Step(state._replace(error=error, settles=state.may_have_run), is_final=not state.may_have_run)


def move_on(state: State, error: SynodError, result: Result) -> Step:
    is_timeout = error.code == "timeout"
    if error.code not in ("network", "timeout", *MISCONFIGURED):
        state = state._replace(is_accepted=True)
    if state.error and (state.settles or explains_better(state.error, error, result.is_late)):
        error = state.error
    node = (state.node + 1) % state.nodes
    state = state._replace(node=node, failures=state.failures + 1, timeouts=state.timeouts + is_timeout, error=error)
    if state.may_have_run and result.is_closing:
        state = state._replace(settles=True)
    rounds, rest = divmod(state.failures, state.nodes)
    return Step(state, leaves=True, pause=0 if rest else min(0.05 * rounds, 0.5))


def explains_better(earlier: SynodError, later: SynodError, is_late: bool) -> bool:
    if isinstance(earlier, CompactedError):
        return True
    if earlier.code in MISCONFIGURED:  # a node that is down would probably refuse too
        return later.code in ("network", "timeout")
    # An attempt that the deadline has cut short says less about the cause than the one before it.
    return later.code == "timeout" and is_late


def transient(error: SynodError) -> UnavailableError:
    return UnavailableError(error.code, error.message)
