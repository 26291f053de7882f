"""Sends a request to one node after another, until it has a result or its time is over."""

from __future__ import annotations

import contextlib
import json
import os
import random
import ssl
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace

from ._data import Json
from ._errors import CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError
from ._runtime import Message, NotSentError, Response, Runtime
from ._settings import Settings
from ._turns import CALLS_MAX, Turns

TICKET_SECONDS_MAX = 30.0
NETWORK_ERRORS = (OSError, json.JSONDecodeError, UnicodeDecodeError)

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
    is_long_poll: bool = False
    """The node is expected to be silent for a while."""


@dataclass(slots=True)
class Reply:
    json: Json
    sent: float
    """When the successful attempt began."""
    node: int
    response: Response
    """It is still open only for a stream."""


class Transport:
    def __init__(self, settings: Settings, new_runtime: Callable[[], Runtime], node: int = 0) -> None:
        self.settings = settings
        self._new_runtime = new_runtime
        self._node = node
        self._answered = 0.0  # when a call that needed a turn last got a node's answer
        self._begin_process()
        self.closed = self.runtime.flag()

    def _begin_process(self) -> None:
        self.runtime = self._new_runtime()
        self._turns = Turns(self.runtime.flag)
        self._tickets: deque[tuple[str, float]] = deque(maxlen=CALLS_MAX)  # each with its `Reply.sent`, the newest last
        self._pid = os.getpid()

    def _forget_parent(self) -> None:
        """After a fork, two processes on one connection would get each other's replies."""
        if self._pid != os.getpid():
            self._begin_process()

    async def send(self, request: Request) -> Reply:
        """Sends a request when its turn has come."""
        self._forget_parent()
        turns = self._turns
        began = time.monotonic()
        try:
            if turn := turns.enter(request):
                await turn.wait(None if request.deadline is None else request.deadline - began)
                # The wait counts only while the queue stands still. So a burst succeeds however long it takes, and in
                # an outage all its calls fail after one timeout.
                began = max(began, self._answered)
            reply = await self._retry(request, request.deadline or began + self.settings.timeout)
            self._answered = time.monotonic()
            return reply
        except NotDoneError as error:
            if not isinstance(error, UnavailableError):
                self._answered = time.monotonic()
            raise
        finally:
            turns.leave(request)

    async def send_now(self, request: Request) -> Reply:
        """Sends a request that must not wait for a turn, or that would keep its turn for long."""
        self._forget_parent()
        return await self._retry(request, request.deadline or time.monotonic() + self.settings.timeout)

    def leave(self, node: int, error: SynodError | None = None) -> None:
        """Makes later requests begin at another node."""
        if self._node == node:
            self._node = (node + 1) % len(self.settings.nodes)
        if error and self.settings.on_retry:
            self.settings.on_retry(error)

    async def pause(self, seconds: float) -> None:
        await self.closed.wait(seconds * random.uniform(0.5, 1))

    async def close(self) -> None:
        self._forget_parent()
        self.closed.set()
        await self.runtime.close()

    def reopened(self) -> Transport:
        return Transport(self.settings, self._new_runtime, self._node)

    async def _retry(self, request: Request, deadline: float) -> Reply:
        plain = message_of(request)
        message = self._with_ticket(plain, deadline) if request.once else plain
        count = len(self.settings.nodes)
        node = self._node
        failures = timeouts = 0
        may_have_run = False
        refusals: dict[int, SynodError] = {}
        error: SynodError | None = None
        while not self.closed.is_set():
            if time.monotonic() >= deadline:
                error = next((it for it in refusals.values() if isinstance(it, CompactedError)), error)
                break
            # If every node has timed out, the request may just be large or the network slow.
            patience = (request.attempt_timeout or self.settings.attempt_timeout) * (1 + timeouts // count)
            result = await self._attempt(node, request, message, patience, deadline)
            if isinstance(result, Reply):
                self._node = node
                return result
            if isinstance(result, UnknownOutcomeError):
                may_have_run = request.once
                result = UnavailableError(result.code, result.message)
            elif result.code == "bad_request" and message is not plain:  # the ticket or the node is too old
                # To the cluster, the write without its ticket is another write. So none may be under way with it.
                if not may_have_run:
                    message = plain
                    continue
                result = UnavailableError(result.code, result.message)
            # An attempt that the deadline has cut short says less about the cause than the one before it.
            if not (error and result.code == "timeout" and time.monotonic() >= deadline):
                error = result
            if result.code in ("compacted", "tls"):  # another node may do better
                refusals[node] = result
                if len(refusals) == count:
                    break
            elif not isinstance(result, UnavailableError):
                break
            self.leave(node, None if self.closed.is_set() else result)
            node = (node + 1) % count
            timeouts += result.code == "timeout"
            failures += 1
            if failures % count == 0:
                await self.pause(min(0.05 * failures / count, 0.5, deadline - time.monotonic()))
        else:
            error = NotDoneError("closed", "the client is closed")
        if error is None:
            raise UnavailableError("timeout", "no time was left for a request")
        if may_have_run:
            raise UnknownOutcomeError(error.code, f"the write may have run: {error.message}")
        if error.code == "tls" and len(refusals) < count:
            raise UnavailableError(error.code, error.message)
        raise error

    def _with_ticket(self, message: Message, deadline: float) -> Message:
        """A ticket lets a write reuse the record of an earlier one in the cluster's table of replies."""
        with contextlib.suppress(IndexError):
            ticket, sent = self._tickets.pop()
            if time.monotonic() - sent < TICKET_SECONDS_MAX:
                # Every attempt must name the same limit, which counts from when the ticket was issued.
                path = f"{message.path}?valid_ms={int((deadline - sent + 1) * 1000)}"
                return Message(message.method, path, {**message.headers, "Synod-Ticket": ticket}, message.body)
        return message

    async def _attempt(
        self, node: int, request: Request, message: Message, patience: float, deadline: float
    ) -> Reply | SynodError:
        """Asks one node, which may be silent for `patience` at a time."""
        address = self.settings.nodes[node]
        credentials = self.settings.credentials
        if credentials.headers:
            message = replace(message, headers=message.headers | credentials.headers)
        sent = time.monotonic()
        try:
            response = await self.runtime.request(address, credentials.tls, message, patience, deadline)
            if request.is_stream and response.status == 200:
                return Reply({}, sent, node, response)
            body = await read_body(response, patience, deadline)
            if response.status < 300:
                reply = Reply(json.loads(body.decode()), sent, node, response)
                if request.once and (ticket := response.header("synod-ticket")):
                    self._tickets.append((ticket, sent))
                return reply
            error = refusal(address.authority, response.status, body)
        except NETWORK_ERRORS as cause:
            error = network_failure(address.authority, cause)
        except BaseException:
            # Callers whose own deadline is shorter than `patience` would otherwise never leave a silent node.
            if not request.is_long_poll:
                self.leave(node)
            raise
        if error.code in ("network", "tls", "unauthorized"):
            self.settings.reload()
            if error.code != "network" and self.settings.credentials is not credentials:
                return UnavailableError("credentials_changed", error.message)
        return error


def message_of(request: Request) -> Message:
    if request.body is None:
        return Message(request.method, request.path, {}, None)
    headers = {"Content-Type": "application/json"}
    if request.once:
        headers["Idempotency-Key"] = os.urandom(16).hex()
    return Message(request.method, request.path, headers, encode_json(request.body).encode())


async def read_body(response: Response, patience: float, deadline: float) -> bytes:
    try:
        parts = []
        while part := await response.read(min(patience, deadline - time.monotonic())):
            parts.append(part)
        return b"".join(parts)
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


def refusal(host: str, status: int, data: bytes) -> SynodError:
    try:
        fields = json.loads(data)
        code, message, is_not_done = fields["error"], fields["message"], fields["outcome"] == "not_done"
    except (ValueError, KeyError, TypeError):  # the response is a proxy's own
        code, message, is_not_done = "http", f"status {status}", status < 500
    if not is_not_done:
        return UnknownOutcomeError(code, f"{host}: {message}")
    kind = UnavailableError if status in (408, 429, 503) else CompactedError if code == "compacted" else NotDoneError
    return kind(code, f"{host}: {message}")
