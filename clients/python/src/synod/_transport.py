"""Sends a request to one node after another, until it has a result or its time is over."""

import contextlib
import json
import math
import os
import random
import re
import ssl
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from ._data import Json
from ._errors import CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError
from ._held import HeldLocks
from ._line import Lines
from ._renewals import Renewals
from ._retry import Form, Result, State, next_step, transient
from ._runtime import Flag, Message, NotSentError, Response, Runtime
from ._settings import Settings
from ._streams import Streams
from ._turns import Turns
from ._window import SMALL_BYTES_MAX, THIN_LINK_BYTES, Window
from ._withdrawals import Withdrawals

TICKET_SECONDS_MAX = 30.0
# So many releases run at once, beside the ordinary calls.
RELEASES_MAX = 64
NETWORK_ERRORS = (OSError, json.JSONDecodeError, UnicodeDecodeError)
# The beginning of a response in plain text.
EXPLANATION = re.compile(rb"\w[ -~]{0,300}")

encode_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


@dataclass(slots=True, eq=False)
class Request:
    method: str
    path: str
    body: Json | None = None
    once: bool = False
    """The request is a write that must not run twice."""
    deadline: float | None = None
    """On the monotonic clock. None: the client's timeout applies."""
    attempt_timeout: float | None = None
    is_stream: bool = False
    wants_emptied: bool = False
    """A watch reports a flush once, in place of a delete for each key."""
    is_long_poll: bool = False
    """The node is expected to be silent for a while."""
    retries: bool = True
    bytes_max: float = math.inf
    """A larger response fails the request, and is not read."""
    replaces: Request | None = None
    """A failed request of the same call, whose time counts for this one too."""
    began: float | None = None
    """When the client's timeout began to count. `Transport.send` sets it."""
    waited: float = 0
    """For a turn. `Transport.send` sets it."""


Ticket = tuple[str, float]
"""Lets a write reuse the record of an earlier one in the cluster's table of replies. The number is `Reply.sent`."""


@dataclass(slots=True)
class Reply:
    json: Json
    sent: float
    """When the successful attempt began."""
    node: int
    response: Response
    """It is still open only for a stream."""

    def ticket(self) -> Ticket | None:
        text = self.response.header("synod-ticket")
        return (text, self.sent) if text else None


class ThreadState(threading.local):
    is_in_callback = False
    """The thread is running `on_retry`."""


class Transport:
    def __init__(self, settings: Settings, new_runtime: Callable[[int], Runtime], node: int = 0) -> None:
        self.settings = settings
        self._new_runtime = new_runtime
        self._node = node
        self._thread = ThreadState()
        self._answered = 0.0  # when a call that needed a turn last got a node's answer
        # When each node's first unanswered attempt began. A node that has never answered counts as silent.
        self._silent_since = dict.fromkeys(range(len(settings.nodes)), -math.inf)
        self._begin_process()
        self.closed = self.runtime.flag()

    def _begin_process(self) -> None:
        self.runtime = self._new_runtime(self.settings.calls_max)
        self._turns = Turns(self.settings.calls_max, self.runtime.flag)
        self._window = Window(self.settings.attempt_timeout, self.runtime.flag)
        self._lines = Lines(self.runtime.flag)
        self._streams = Streams(len(self.settings.nodes), self.runtime.flag)
        self.withdrawals = Withdrawals()
        self.renewals = Renewals()
        self.releases = Turns(RELEASES_MAX, self.runtime.flag)
        self.held = HeldLocks(self.runtime.flag)
        self._tickets: deque[Ticket] = deque()  # the newest last; each write takes one, and returns at most one
        self._spare: Transport | None = None
        self._spare_users = 0
        self._spare_mutex = threading.RLock()
        self._pid = os.getpid()

    def _forget_parent(self) -> None:
        """After a fork, two processes on one connection would get each other's replies."""
        if self._pid != os.getpid():
            self._begin_process()

    async def send(self, request: Request) -> Reply:
        """Sends a request when its turn has come."""
        if self._thread.is_in_callback:  # the call that has failed keeps its turn until the callback returns
            return await self.send_now(request)

        self._forget_parent()
        turns = self._turns
        request.began = (request.replaces and request.replaces.began) or time.monotonic()
        request.waited = 0
        window = None
        reply = None
        try:
            if turn := turns.enter(request):
                request.began = await self._await_turn(request, turn, request.began)
            plain = message_of(request)
            if plain.body and len(plain.body) > SMALL_BYTES_MAX:
                window = self._window
                if not (turn := window.enter(request, len(plain.body))).is_set():
                    request.began = await self._await_turn(request, turn, request.began)
            reply = await self._retry(request, plain, request.deadline or request.began + self.settings.timeout)
            self._answered = time.monotonic()
            return reply
        except NotDoneError as error:
            if not isinstance(error, UnavailableError):
                self._answered = time.monotonic()
            raise
        finally:
            if window:
                window.leave(request, has_succeeded=reply is not None)
            turns.leave(request)

    async def send_now(self, request: Request) -> Reply:
        """Sends a request that must not wait for a turn, or that would keep its turn for long."""
        self._forget_parent()
        deadline = request.deadline or time.monotonic() + self.settings.timeout
        return await self._retry(request, message_of(request), deadline)

    async def open_stream(self, path: str, wants_emptied: bool) -> Reply:
        """Sends the request of a watch when its turn has come."""
        openings = self.streams().openings
        request = Request("GET", path, is_stream=True, wants_emptied=wants_emptied)
        try:
            if (turn := openings.enter(request)) and not self.closed.is_set():
                await turn.wait(math.inf)
            return await self.send_now(request)
        finally:
            openings.leave(request)

    def streams(self) -> Streams:
        self._forget_parent()
        return self._streams

    def lines(self) -> Lines:
        self._forget_parent()
        return self._lines

    def leave(self, node: int, error: SynodError | None = None) -> None:
        """Makes later requests begin at another node."""
        if self._node == node:
            self._node = (node + 1) % len(self.settings.nodes)

        # In an outage, a callback that makes a call would otherwise recurse without end.
        if error and self.settings.on_retry and not self._thread.is_in_callback:
            self._thread.is_in_callback = True
            try:
                self.settings.on_retry(transient(error) if isinstance(error, UnknownOutcomeError) else error)
            finally:
                self._thread.is_in_callback = False

    async def close(self) -> None:
        self._forget_parent()
        self.closed.set()
        self._lines.wake_all()
        self._streams.openings.admit_all()
        await self.runtime.close()

    @contextlib.asynccontextmanager
    async def reopened(self) -> AsyncIterator[Transport]:
        """Stands in for a closed transport. Concurrent callers share one, so that they also share its connections."""
        with self._spare_mutex:
            spare = self._spare = self._spare or Transport(self.settings, self._new_runtime, self._node)
            self._spare_users += 1
        try:
            yield spare
        finally:
            with self._spare_mutex:
                self._spare_users -= 1
                if is_last := not self._spare_users:
                    self._spare = None
            if is_last:
                await spare.close()

    async def _await_turn(self, request: Request, turn: Flag, counts_from: float) -> float:
        """Returns the time from which the client's timeout counts after the wait."""
        began = time.monotonic()
        left = self.settings.turn_timeout - request.waited - (request.replaces.waited if request.replaces else 0)
        await turn.wait(min(left, (request.deadline or math.inf) - began))
        request.waited += time.monotonic() - began
        if not turn.is_set():
            raise UnavailableError("timeout", "the call has waited too long for its turn in the client")
        # The wait counts only while the queue stands still. So a burst succeeds however long it takes, and in an outage
        # all its calls fail after one timeout.
        return max(counts_from, self._answered)

    async def _retry(self, request: Request, plain: Message, deadline: float) -> Reply:
        """Carries out the steps of the rule in `_retry.py`."""
        ticket = self._take_ticket() if request.once else None
        state = State(len(self.settings.nodes), self._node, request.once, "ticketed" if ticket else "plain")
        while not self.closed.is_set() and (sent := time.monotonic()) < deadline:
            message = in_form(state.form, plain, ticket, deadline)
            try:
                reply = await self._attempt(state, request, message, deadline)
            except BaseException:
                error = UnknownOutcomeError("canceled", "the call was cancelled")
                result = self._cancelled(state.node, request, error)
                if next_step(state, result).leaves:
                    self.leave(state.node)
                    self._streams.on_unanswered(state.node, result.silence)
                raise
            if isinstance(reply, SynodError):
                result = self._failed(state.node, request, reply, deadline)
            elif state.form == "fetch":
                ticket = reply.ticket()
                result = Result(None, has_ticket=ticket is not None)
            else:
                self._node = state.node
                if request.once and (ticket := reply.ticket()):
                    self._tickets.append(ticket)
                return reply
            step = next_step(state, result)
            if step.leaves:
                self.leave(state.node, None if step.is_final else result.error)
                if result.error and result.error.code == "timeout":
                    self._streams.on_unanswered(state.node, time.monotonic() - sent)
            if isinstance(result.error, CompactedError):  # the search for a longer history must delay no other watch
                self._streams.openings.leave(request)
            state = step.state
            if step.is_final or not request.retries:
                break
            if step.pause:
                await self.closed.wait(min(jittered(step.pause), deadline - time.monotonic()))
        if self.closed.is_set():
            state = state._replace(error=NotDoneError("closed", "the client is closed"))
        raise state.verdict()

    def _failed(self, node: int, request: Request, error: SynodError, deadline: float) -> Result:
        if self.closed.is_set():
            return self._cancelled(node, request, error)
        return Result(error, is_late=time.monotonic() >= deadline)

    def _cancelled(self, node: int, request: Request, error: SynodError) -> Result:
        now = time.monotonic()
        silence = 0 if request.is_long_poll else now - self._silent_since.get(node, now)
        return Result(error, is_cancelled=True, silence=silence)

    def _take_ticket(self) -> Ticket | None:
        try:
            ticket = self._tickets.pop()
        except IndexError:
            return None
        return ticket if time.monotonic() - ticket[1] < TICKET_SECONDS_MAX else None

    async def _attempt(self, state: State, request: Request, message: Message, deadline: float) -> Reply | SynodError:
        """Asks one node. The class of the error says whether this copy may have run."""
        node = state.node
        address = self.settings.nodes[node]
        patience = (request.attempt_timeout or self.settings.attempt_timeout) * state.patience()
        if message.body and len(message.body) > SMALL_BYTES_MAX:
            # A node cannot answer before it has the whole request. Time must remain for another node.
            patience += min(len(message.body) / THIN_LINK_BYTES, self.settings.timeout / 2)
        credentials = self.settings.credentials
        headers = message.headers + credentials.headers + self.settings.binding.header()
        message = Message(message.method, message.path, headers, message.body)
        sent = time.monotonic()
        if not request.is_long_poll:
            self._silent_since.setdefault(node, sent)
        try:
            response = await self.runtime.request(address, credentials.tls, message, patience, deadline)
            self._silent_since.pop(node, None)
            self._streams.heard[node] = time.monotonic()
            if foreign := self.settings.binding.check(response.status, response.header("synod-cluster")):
                response.close()
                kind = UnknownOutcomeError if request.once else NotDoneError
                return kind("wrong_cluster", f"{address.authority}: {foreign}")
            if request.is_stream and response.status == 200:
                return Reply({}, sent, node, response)
            body = await read_body(response, request.bytes_max, patience, deadline)
            if body is None:
                return NotDoneError("too_large", f"{address.authority}: the response is too large")
            if response.status < 300:
                return Reply(json.loads(body.decode()), sent, node, response)
            if failed := failed_transaction(response.status, body):
                return Reply(failed, sent, node, response)
            error = refusal(address.authority, response.status, body)
        except NETWORK_ERRORS as cause:
            error = network_failure(address.authority, cause)
        if error.code in ("network", "tls", "unauthorized"):
            self.settings.reload()
            if error.code != "network" and self.settings.credentials is not credentials:
                return UnavailableError("credentials_changed", error.message)
        return error


def jittered(seconds: float) -> float:
    return seconds * random.uniform(0.5, 1)


def message_of(request: Request) -> Message:
    headers = f"Idempotency-Key: {os.urandom(16).hex()}\r\n" if request.once else ""
    if request.wants_emptied:
        headers += "Synod-Emptied: true\r\n"
    body = None if request.body is None else encode_json(request.body).encode()
    return Message(request.method, request.path, headers, body)


def in_form(form: Form, plain: Message, ticket: Ticket | None, deadline: float) -> Message:
    if form == "fetch":
        return message_of(Request("POST", "/v1/txn", {}, once=True))
    if form == "plain" or ticket is None:
        return plain
    text, sent = ticket
    # Every attempt must name the same limit, which counts from when the ticket was issued.
    separator = "&" if "?" in plain.path else "?"
    path = f"{plain.path}{separator}valid_ms={int((deadline - sent + 1) * 1000)}"
    return Message(plain.method, path, f"{plain.headers}Synod-Ticket: {text}\r\n", plain.body)


async def read_body(response: Response, bytes_max: float, patience: float, deadline: float) -> bytes | None:
    """None: the body is larger than `bytes_max`."""
    try:
        parts: list[bytes] = []
        while (response.unread or 0) <= bytes_max:
            if (part := response.take_part()) is None:
                part = await response.read(min(patience, deadline - time.monotonic()))
            if not part:
                return b"".join(parts)
            parts.append(part)
            bytes_max -= len(part)
        return None
    finally:
        response.close()


def network_failure(host: str, error: Exception) -> SynodError:
    is_sent = not isinstance(error, NotSentError)
    cause = error if is_sent else error.__cause__
    if not is_sent and isinstance(cause, ssl.SSLCertVerificationError):
        return NotDoneError("tls", f"{host}: {cause}")
    kind = UnknownOutcomeError if is_sent else UnavailableError
    if isinstance(cause, TimeoutError):
        return kind("timeout", f"{host}: timed out")
    return kind("network", f"{host}: {cause}")


def failed_transaction(status: int, data: bytes) -> Json | None:
    """A response that names a failed action is the write's result, so it also settles all earlier attempts."""
    if status not in (404, 409) or b'"index"' not in data:
        return None
    fields: Json = json.loads(data)
    return fields if "index" in fields else None


def refusal(host: str, status: int, data: bytes) -> SynodError:
    try:
        fields = json.loads(data)
        code, message, is_not_done = fields["error"], fields["message"], fields["outcome"] == "not_done"
    except ValueError, KeyError, TypeError:  # the response comes from a proxy, or from another port of the node
        code, message, is_not_done = "http", f"status {status}", status < 500
        if text := EXPLANATION.match(data):
            message += ": " + text[0].decode()
    if not is_not_done:
        return UnknownOutcomeError(code, f"{host}: {message}")
    kind = UnavailableError if status in (408, 429, 503) else CompactedError if code == "compacted" else NotDoneError
    return kind(code, f"{host}: {message}")
