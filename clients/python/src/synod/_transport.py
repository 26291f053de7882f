"""Sends a request to one node after another, until it has a result or its time is over."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import random
import socket
import ssl
import threading
import time
import uuid
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from urllib.parse import SplitResult, urlsplit

from ._data import Json
from ._errors import CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError

# The cluster remembers an idempotency key for 60 s. A later retry could run the write again.
TIMEOUT_MAX = 55.0
# A node closes an idle connection after 75 s.
IDLE_SECONDS_MAX = 60.0
IDLE_CONNECTIONS_MAX = 16
# A healthy node sends an event at least every 10 s.
SILENCE_MAX = 15.0
NETWORK_ERRORS = (OSError, http.client.HTTPException, json.JSONDecodeError, UnicodeDecodeError)


def parse_url(url: str, has_secret: bool) -> SplitResult:
    parts = urlsplit(url.strip().rstrip("/"))
    if parts.username is not None:
        raise ValueError("a node's URL has no user or password: set SYNOD_SECRET")
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0 or parts.query:
        raise ValueError(f"{url!r} is not a URL such as http://127.0.0.1:7501")
    if has_secret and parts.scheme == "http" and parts.hostname not in ("localhost", "127.0.0.1", "::1"):
        raise ValueError(f"{url} would get the secret unencrypted: use https://")
    return parts


@dataclass
class Request:
    method: str
    path: str
    body: Json | None = None
    once: bool = False
    """The request is a write that must not run twice."""
    timeout: float | None = None
    attempt_timeout: float | None = None
    is_stream: bool = False


@dataclass
class Reply:
    json: Json
    sent: float
    """When the successful attempt began."""
    node: int
    connection: http.client.HTTPConnection
    response: http.client.HTTPResponse


class Transport:
    def __init__(
        self,
        urls: Sequence[SplitResult],
        secret: str | None,
        tls: ssl.SSLContext | None,
        timeout: float,
        attempt_timeout: float,
        on_retry: Callable[[SynodError], None] | None,
    ) -> None:
        self.timeout = timeout
        self.attempt_timeout = attempt_timeout
        self.closed = threading.Event()
        self._urls = urls
        self._headers = {"Authorization": "Bearer " + secret} if secret else {}
        self._tls = tls
        self._on_retry = on_retry
        self._node = 0
        self._mutex = threading.RLock()
        self._idle: list[tuple[int, float, http.client.HTTPConnection]] = []
        self._busy: dict[http.client.HTTPConnection, socket.socket] = {}
        self._pid = os.getpid()

    def send(self, request: Request) -> Reply:
        headers = dict(self._headers)
        body = None
        if request.body is not None:
            headers["Content-Type"] = "application/json"
            body = json.dumps(request.body, ensure_ascii=False, allow_nan=False).encode()
        if request.once:
            headers["Idempotency-Key"] = uuid.uuid4().hex
        deadline = time.monotonic() + (self.timeout if request.timeout is None else request.timeout)
        count, first, timeouts, may_have_run = len(self._urls), self._node, 0, False
        refusals: dict[int, SynodError] = {}
        error: SynodError = UnavailableError("timeout", "no time was left for a request")
        for attempt in itertools.count():
            left = deadline - time.monotonic()
            if self.closed.is_set():
                error = NotDoneError("closed", "the client is closed")
                break
            if left <= 0:
                error = next((it for it in refusals.values() if isinstance(it, CompactedError)), error)
                break
            node = (first + attempt) % count
            # If every node has timed out, the request may just be large or the network slow.
            patience = (request.attempt_timeout or self.attempt_timeout) * (1 + timeouts // count)
            result = self._attempt(node, request, headers, body, min(patience, left))
            if isinstance(result, Reply):
                self._node = node
                return result
            error = result
            timeouts += error.code == "timeout"
            if isinstance(error, UnknownOutcomeError):
                may_have_run = request.once
                error = UnavailableError(error.code, error.message)
            elif error.code in ("compacted", "tls"):  # another node may do better
                refusals[node] = error
                if len(refusals) == count:
                    break
            elif not isinstance(error, UnavailableError):
                break
            self._leave(node, error)
            if (attempt + 1) % count == 0:
                self.pause(min(0.05 * (attempt + 1) / count, 0.5, deadline - time.monotonic()))
        if may_have_run:
            raise UnknownOutcomeError(error.code, f"the write may have run: {error.message}")
        if error.code == "tls" and len(refusals) < count:
            raise UnavailableError(error.code, error.message)
        raise error

    def events(self, path: str) -> Generator[tuple[str, Json], None, None]:
        """The events of one watch stream. They just end if the stream breaks, or if no node can serve it now."""
        try:
            reply = self.send(Request("GET", path, is_stream=True))
        except NotDoneError as error:
            if isinstance(error, UnavailableError) or self.closed.is_set():
                return
            raise
        name, cause = "", "the node has closed the watch"
        try:
            while (line := reply.response.readline()).endswith(b"\n"):
                if line.startswith(b"event:"):
                    name = line[6:].strip().decode()
                elif line.startswith(b"data:"):
                    data = json.loads(line[5:])
                    if name == "end":
                        cause = data["message"]
                        break
                    yield name, data
        except NETWORK_ERRORS as error:
            cause = str(error)
        finally:
            reply.response.close()
            self._discard(reply.connection)
        if not self.closed.is_set():
            self._leave(reply.node, UnavailableError("watch_ended", f"{self._urls[reply.node].netloc}: {cause}"))
            self.pause(0.2)

    def pause(self, seconds: float) -> None:
        self.closed.wait(seconds * random.uniform(0.5, 1))

    def close(self) -> None:
        with self._mutex:
            self._forget_parent()
            self.closed.set()
            while self._idle:
                self._idle.pop()[2].close()
            for busy in list(self._busy.values()):
                with contextlib.suppress(OSError):
                    # This wakes the thread that reads. SSLSocket.shutdown would also take its TLS state away.
                    socket.socket.shutdown(busy, socket.SHUT_RDWR)

    def _leave(self, node: int, error: SynodError) -> None:
        if self._node == node:
            self._node = (node + 1) % len(self._urls)
        if self._on_retry:
            self._on_retry(error)

    def _attempt(
        self, node: int, request: Request, headers: dict[str, str], body: bytes | None, timeout: float
    ) -> Reply | SynodError:
        url, sent = self._urls[node], time.monotonic()
        connection = self._take(node, timeout)
        failure: type[SynodError] = UnavailableError
        is_handed_on = False
        try:
            if connection.sock is None:
                connection.connect()
            sock = connection.sock
            with self._mutex:
                if self.closed.is_set():
                    return NotDoneError("closed", "the client is closed")
                self._busy[connection] = sock
            sock.settimeout(timeout)
            failure = UnknownOutcomeError
            # A node that refuses a large body answers before it has all of it.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.request(request.method, url.path + request.path, body, headers)
            response = connection.getresponse()
            if request.is_stream and response.status == 200:
                sock.settimeout(SILENCE_MAX)
                is_handed_on = True
                return Reply({}, sent, node, connection, response)
            data = response.read()
            is_handed_on = self._keep(node, connection)
            if response.status >= 300:
                return refusal(url.netloc, response.status, data)
            return Reply(json.loads(data), sent, node, connection, response)
        except ssl.SSLCertVerificationError as error:
            return NotDoneError("tls", f"{url.netloc}: {error}")
        except NETWORK_ERRORS as error:
            return failure("timeout" if isinstance(error, TimeoutError) else "network", f"{url.netloc}: {error}")
        finally:
            if not is_handed_on:
                self._discard(connection)

    def _take(self, node: int, timeout: float) -> http.client.HTTPConnection:
        with self._mutex:
            self._forget_parent()
            while self._idle:
                of, since, connection = self._idle.pop()
                if of == node and time.monotonic() - since < IDLE_SECONDS_MAX:
                    return connection
                connection.close()
        url = self._urls[node]
        if url.scheme == "https":
            return http.client.HTTPSConnection(url.netloc, timeout=timeout, context=self._tls)
        return http.client.HTTPConnection(url.netloc, timeout=timeout)

    def _keep(self, node: int, connection: http.client.HTTPConnection) -> bool:
        with self._mutex:
            if connection.sock is None or self.closed.is_set() or len(self._idle) >= IDLE_CONNECTIONS_MAX:
                return False
            self._busy.pop(connection, None)
            self._idle.append((node, time.monotonic(), connection))
            return True

    def _discard(self, connection: http.client.HTTPConnection) -> None:
        with self._mutex:
            self._busy.pop(connection, None)
        connection.close()

    def _forget_parent(self) -> None:
        """After a fork, two processes on one connection would get each other's replies."""
        if self._pid != os.getpid():
            self._pid, self._idle, self._busy = os.getpid(), [], {}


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
