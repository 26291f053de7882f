"""Sends a request to one node after another, until it has a result or its time is over."""

import json
import math
import os
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._channel import SMALL_BYTES_MAX, Call, Channel
from ._codec import CALL_HEAD, EMPTIED, FRAME_BYTES_MAX, NAME, NAMED, POST, SETTLE, encode_json
from ._data import Json
from ._errors import NotDoneError, SynodError, UnavailableError, UnknownOutcomeError
from ._lanes import CALLS, LARGE_CALLS, WATCHES, Lanes
from ._retry import Result, State, next_step, transient
from ._runtime import CLEANUP_SECONDS_MAX, Flag, Runtime
from ._settings import Settings
from ._turns import THIN_LINK_BYTES, Turns, Window

LARGE_BYTES = 1 << 16
# The last part of a write's time, which is kept for settling it.
SETTLING = 0.25
WAIT_MS_MAX = 10**12
RETRYING_WATCHES_MAX = 32
# Cancelled calls give back their turns, but their frames stay. A channel with such a backlog is left.
UNSENT_BYTES_MAX = 1 << 20
# These failures concern one call, so the other calls of its channel stay.
OWN_FAILURES = ("busy", "compacted", "stale_name", "never_ran")


@dataclass(slots=True, eq=False)
class Request:
    method: int
    path: bytes
    subject: bytes = b""
    body: bytes = b""
    once: bool = False
    """The request is a write that must not run twice."""
    lane: int = CALLS
    deadline: float | None = None
    """On the monotonic clock. None: the client's timeout applies."""
    attempt_timeout: float | None = None
    wants_emptied: bool = False
    """A watch reports a flush once, in place of a delete for each key."""
    wait: tuple[Json, float] | None = None
    """The fields of a lock request, and until when the node may hold it back, whatever the deadline."""
    is_cleanup: bool = False
    """The request is sent even if the client is closed."""

    # The transport sets the other fields.
    name: bytes = b""
    channel: Channel | None = None
    """That of the latest attempt."""

    def encode(self, settles: bool) -> bytes:
        body = self.body
        if self.wait:
            fields, until = self.wait
            wait_ms = math.ceil(min(max(until - time.monotonic(), 0) * 1000, WAIT_MS_MAX))
            body = encode_json(fields | {"wait_ms": wait_ms}).encode()
        elif settles and self.method != POST:
            body = b""

        if len(self.path) + len(self.subject) > 0xFFFF or len(body) > FRAME_BYTES_MAX - (1 << 17):
            raise NotDoneError("too_large", "the key or the value is larger than any node accepts")
        flags = NAMED * self.once | SETTLE * settles | EMPTIED * self.wants_emptied
        head = CALL_HEAD.pack(self.method, flags, len(self.path), len(self.subject))
        return b"".join((head, self.name, self.path, self.subject, body))


@dataclass(slots=True)
class Reply:
    body: bytes
    sent: float
    """When the successful attempt began."""
    channel: Channel
    call: Call
    """It is still open only for a watch, and then still has its first answer."""

    def json(self) -> Json:
        fields: Json = json.loads(self.body.decode())
        return fields


class Writer:
    """Names one write at a time."""

    def __init__(self) -> None:
        self._client = os.urandom(16)
        self._number = 0

    def next_name(self, valid_until: float) -> bytes:
        self._number += 1
        return NAME.pack(self._client, self._number, max(int(valid_until), 0))


class ThreadState(threading.local):
    is_in_callback = False
    """The thread is running `on_retry`."""


class Transport:
    def __init__(self, settings: Settings, new_runtime: Callable[[], Runtime]) -> None:
        self.settings = settings
        self._new_runtime = new_runtime
        self._thread = ThreadState()
        self._answered = 0.0  # when a call that needed a turn last got a node's answer
        self._begin_process(0)
        self.closed = self.runtime.flag()

    def _begin_process(self, node: int) -> None:
        self.runtime = self._new_runtime()
        self.lanes = Lanes(self.settings, self.runtime, node)
        self.claims: set[Flag] = set()
        """For each caller that waits for a lock, a flag that is set when it has left the queue."""
        self.holds: dict[int, set[Any]] = {}
        """The leases and locks that `_renewals.py` keeps alive."""
        self.holds_mutex = threading.RLock()
        self._turns = Turns(self.settings.calls_max, self.runtime.flag)
        self._watch_turns = Turns(RETRYING_WATCHES_MAX, self.runtime.flag)
        self._window = Window(THIN_LINK_BYTES, self.runtime.flag)
        self._writers: list[Writer] = []
        self._pid = os.getpid()

    def forget_parent(self) -> None:
        """After a fork, two processes on one channel, or with one writer, would get each other's answers."""
        if self._pid != os.getpid():
            self._begin_process(self.lanes.nodes[CALLS])

    async def send(self, request: Request) -> Reply:
        """Sends a request when its turn has come."""
        if len(request.body) > LARGE_BYTES:
            request.lane = LARGE_CALLS
        if self._thread.is_in_callback:  # the call that has failed keeps its turn until the callback returns
            return await self.send_now(request)

        self.forget_parent()
        turns = self._turns
        began = time.monotonic()
        turns_end = min(began + self.settings.turn_timeout, request.deadline or math.inf)
        window = None
        reply = None
        try:
            if turn := turns.enter(request, 1):
                began = await self._await_turn(turn, turns_end, began)
            if len(request.body) > SMALL_BYTES_MAX:
                window = self._window
                if turn := window.enter(request, len(request.body)):
                    began = await self._await_turn(turn, turns_end, began)
            reply = await self._retry(request, request.deadline or began + self.settings.timeout)
            self._answered = time.monotonic()
            return reply
        except NotDoneError as error:
            if not isinstance(error, UnavailableError):
                self._answered = time.monotonic()
            raise
        finally:
            if window:
                window.adjust(request, reply is not None, self.settings.attempt_timeout)
                window.leave(request)
            turns.leave(request)

    async def send_now(self, request: Request) -> Reply:
        """Sends a request that must not wait for a turn, or that would keep its turn for long."""
        self.forget_parent()
        return await self._retry(request, request.deadline or time.monotonic() + self.settings.timeout)

    def leave(self, channel: Channel, error: SynodError) -> None:
        """Makes later requests begin at another node, unless only this call has failed."""
        if isinstance(error, UnavailableError | UnknownOutcomeError) and error.code not in OWN_FAILURES:
            self.lanes.leave(channel, has_timed_out=error.code == "timeout")

    def report(self, error: SynodError) -> None:
        # In an outage, a callback that makes a call would otherwise recurse without end.
        if self.settings.on_retry and not self._thread.is_in_callback:
            self._thread.is_in_callback = True
            try:
                self.settings.on_retry(transient(error) if isinstance(error, UnknownOutcomeError) else error)
            finally:
                self._thread.is_in_callback = False

    async def close(self) -> None:
        self.forget_parent()
        await self.runtime.close(self._close())

    async def _close(self) -> None:
        self.closed.set()
        self.lanes.interrupt()

        # The process may end next, and with it the callers that are leaving the queues of locks.
        until = time.monotonic() + CLEANUP_SECONDS_MAX
        try:
            for has_left in list(self.claims):
                await has_left.wait(until - time.monotonic())
        finally:
            self.lanes.close()

    async def _await_turn(self, turn: Flag, until: float, counts_from: float) -> float:
        """Returns the time from which the client's timeout counts after the wait."""
        await turn.wait(until - time.monotonic())
        if not turn.is_set():
            raise UnavailableError("timeout", "the call has waited too long for its turn in the client")
        # The wait counts only while the queue stands still. So a burst succeeds however long it takes, and in an outage
        # all its calls fail after one timeout.
        return max(counts_from, self._answered)

    def _is_ended(self, request: Request) -> bool:
        return self.closed.is_set() and not request.is_cleanup

    async def _retry(self, request: Request, deadline: float) -> Reply:
        """Carries out the steps of the rule in `_retry.py`."""
        state = State(len(self.settings.nodes), self.lanes.nodes[request.lane], request.once)
        closing = deadline - SETTLING * (deadline - time.monotonic())
        writers = self._writers
        writer = take_writer(writers) if request.once else None
        try:
            while not self._is_ended(request) and (now := time.monotonic()) < deadline:
                if state.may_have_run and now >= closing:  # also if that time has begun during a pause
                    state = state._replace(settles=True)

                # A settle would defeat a large write that is still on its way for the first time.
                leaves_time = writer and now < closing and (state.may_have_run or len(request.body) <= SMALL_BYTES_MAX)
                end = closing if leaves_time and not state.settles else deadline
                result = await self._attempt(state, request, writer, end, deadline)
                if isinstance(result, Reply):
                    return result

                state, is_final = await self._step(state, request, result, end, closing, deadline)
                if is_final:
                    break
        finally:
            if writer:
                writers.append(writer)
            elif request.lane == WATCHES:
                self._watch_turns.leave(request)

        if self._is_ended(request):
            state = state._replace(error=NotDoneError("closed", "the client is closed"))
        raise state.verdict()

    async def _step(
        self, state: State, request: Request, error: SynodError, end: float, closing: float, deadline: float
    ) -> tuple[State, bool]:
        """Acts on a failed attempt. Returns the next state, and whether the call ends."""
        now = time.monotonic()
        if channel := request.channel:
            # A node that has held a wait back until now has accepted the client, whatever the others have said.
            is_accepted = state.is_accepted or bool(request.wait and now >= deadline)
            state = state._replace(node=channel.node, is_accepted=is_accepted)

        result = Result(error, is_closing=now >= closing, is_late=now >= end, is_cancelled=self._is_ended(request))
        step = next_step(state, result)
        if step.leaves:
            if channel:
                self.leave(channel, transient(error))
            self.report(error)

        if step.pause:
            # In an outage, thousands of watches would keep the process busy, so only some go on asking.
            if request.lane == WATCHES and (turn := self._watch_turns.enter(request, 1)):
                await turn.wait(deadline - now)
            interruption = self.runtime.flag() if request.is_cleanup else self.closed
            await interruption.wait(min(jittered(step.pause), deadline - time.monotonic()))
        return step.state, step.is_final

    async def _attempt(
        self, state: State, request: Request, writer: Writer | None, end: float, deadline: float
    ) -> Reply | SynodError:
        """Asks one node until `end`. The class of the error says whether this copy may have run."""
        lanes = self.lanes
        patience = (request.attempt_timeout or self.settings.attempt_timeout) * state.patience()
        request.channel = None
        channel = lanes.find(request.lane, state.node) or await lanes.open(request.lane, state.node, patience, end)
        if isinstance(channel, SynodError):
            return channel
        request.channel = channel
        if (sent := time.monotonic()) >= end or self._is_ended(request):
            return UnavailableError("timeout", "no time was left for a request")

        if len(request.body) > SMALL_BYTES_MAX:
            # A node cannot answer before it has the whole request. Time must remain for another node.
            patience += min(len(request.body) / THIN_LINK_BYTES, self.settings.timeout / 2)
        if writer and not state.may_have_run:
            request.name = writer.next_name(lanes.log_clock + (deadline + 1) * 1000)

        is_watch = request.lane == WATCHES
        call = Call(patience if is_watch or request.wait else math.inf, request.is_cleanup)
        stays_open = False
        try:
            channel.start(call, request.encode(state.settles))
            await self._await_answer(state, request, call, channel, sent, patience, end)
            is_answered = bool(call.answers)  # after a timeout, another thread may still deliver the answer
            result = channel.result_of(call)
            if is_answered and (writer or isinstance(result, SynodError)):
                _, log_time, body = call.answers[0]
                lanes.note_log_time(log_time)
                # An error with a revision is the write's own answer, so it also settles all earlier attempts.
                if writer and isinstance(result, SynodError) and "revision" in json.loads(body):
                    raise result
            if isinstance(result, SynodError):
                return result

            if state.failures:
                lanes.stay(request.lane, channel.node)
            stays_open = is_watch
            return Reply(result, sent, channel, call)
        finally:
            if not stays_open:
                channel.end(call)

    async def _await_answer(
        self, state: State, request: Request, call: Call, channel: Channel, sent: float, patience: float, end: float
    ) -> None:
        if request.wait:
            sent = max(sent, request.wait[1])
            end = max(end, request.wait[1] + patience)

        until = min(sent + patience, end)
        try:
            while not self._is_ended(request):
                await channel.wait(call, until)
                if call.answers or call.failure:
                    return

                # Thousands of watches open one after another, so each answer counts as progress for them.
                progress = max(sent, channel.advanced, channel.answered if request.lane == WATCHES else 0)
                if time.monotonic() >= (until := min(progress + patience, end)):
                    return
        except BaseException:
            silence = 0 if channel.unanswered_since is None else time.monotonic() - channel.unanswered_since
            error = UnavailableError("canceled", "the call was cancelled")
            step = next_step(state, Result(error, is_cancelled=True, silence=silence))
            if step.leaves or channel.unsent_bytes() > UNSENT_BYTES_MAX:
                self.lanes.leave(channel, has_timed_out=False)
            raise


def take_writer(writers: list[Writer]) -> Writer:
    try:
        return writers.pop()
    except IndexError:
        return Writer()


def jittered(seconds: float) -> float:
    return seconds * random.uniform(0.5, 1)
