"""The client's operations."""

from __future__ import annotations

import contextlib
import math
import os
import socket
import ssl
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from . import _data as data
from ._data import Answer, Entry, Event, If, Op, Snapshot, TxnResult
from ._errors import CompactedError, LockHeldError, NotDoneError, SynodError
from ._lease import Lease, Lock, acquire, grant
from ._transport import TIMEOUT_MAX, Request, Transport, parse_url

if TYPE_CHECKING:
    from typing_extensions import Self

DEFAULT_URLS = "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503"


class Client:
    """A client of one cluster. Threads may share it. It connects at its first request. All times are in seconds.

    Args:
        urls: The addresses of the nodes' HTTP API. The default is `SYNOD_URLS`, or the local cluster.
        secret: A user's secret. The default is `SYNOD_SECRET`, or the content of `SYNOD_SECRET_FILE`.
        tls: For `https://`. The default uses `SYNOD_TLS_CA`, `SYNOD_TLS_CERT` and `SYNOD_TLS_KEY`.
        timeout: How long an operation is retried, at most 55.
        attempt_timeout: How long a node may be silent before the next one is tried.
        on_retry: Gets each failure after which the client tries another node. It must not block or raise.
    """

    def __init__(
        self,
        urls: str | Sequence[str] | None = None,
        *,
        secret: str | None = None,
        tls: ssl.SSLContext | None = None,
        timeout: float = 10,
        attempt_timeout: float = 2,
        on_retry: Callable[[SynodError], None] | None = None,
    ) -> None:
        if not (0 < timeout <= TIMEOUT_MAX and attempt_timeout > 0):
            raise ValueError(f"timeouts must be positive, and timeout at most {TIMEOUT_MAX:g} s")
        if urls is None:
            urls = os.environ.get("SYNOD_URLS") or DEFAULT_URLS
        secret = (secret_of_environment() if secret is None else secret).strip()
        if not (secret.isascii() and secret.isprintable()):
            raise ValueError("the secret must be one line of ASCII")
        nodes = [parse_url(url, bool(secret)) for url in (urls.split(",") if isinstance(urls, str) else urls)]
        if not nodes:
            raise ValueError("the list of URLs is empty")
        if tls is None and any(node.scheme == "https" for node in nodes):
            tls = tls_of_environment()
        self._transport = Transport(nodes, secret, tls, timeout, attempt_timeout, on_retry)

    def get(self, key: str | bytes) -> Entry | None:
        """Reads a key. Returns None if it does not exist."""
        if not key:
            raise NotDoneError("bad_request", "a key must not be empty")
        try:
            found = self._transport.send(Request("GET", "/v1/keys/" + escape(key))).json
        except NotDoneError as error:
            if error.code == "not_found":
                return None
            raise
        return data.entry_of(found, found["revision"])

    def put(self, key: str | bytes, value: str | bytes, *, ttl: float | None = None, lease: str | None = None) -> int:
        """Writes a key, and returns its new version. It expires after `ttl`, or with the lease whose id is `lease`."""
        result = self.txn(then=[Op.put(key, value, ttl=ttl, lease=lease)])
        only_answer(result)
        return result.revision

    def compare_and_set(self, key: str | bytes, value: str | bytes, *, version: int) -> int | None:
        """Writes a key only if it has this version, where 0 means absent. Returns the new version, or else None."""
        result = self.txn([If.version(key, version)], [Op.put(key, value)])
        if not result.held:
            return None
        only_answer(result)
        return result.revision

    def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return only_answer(self.txn(then=[Op.delete(key)])).found

    def incr(self, key: str | bytes, by: int = 1) -> int:
        """Adds to the whole number in a key, and returns the sum. An absent key counts as 0."""
        return only_answer(self.txn(then=[Op.incr(key, by)])).number

    def txn(self, when: Iterable[If] = (), then: Iterable[Op] = (), otherwise: Iterable[Op] = ()) -> TxnResult:
        """Atomically runs `then` if all conditions hold, and else `otherwise`. A failed action undoes no other."""
        body = {"if": [it.json for it in when], "then": [it.json for it in then], "else": [it.json for it in otherwise]}
        reply = self._transport.send(Request("POST", "/v1/txn", body, once=True)).json
        return TxnResult(reply["held"], [data.answer_of(answer) for answer in reply["answers"]], reply["revision"])

    def list(self, prefix: str | bytes = "") -> Iterator[Entry]:
        """Yields the keys with a prefix in order, all at one revision. It reads each page when the loop needs it."""
        path = "/v1/keys?prefix=" + escape(prefix)
        page = self._transport.send(Request("GET", path)).json
        revision = page["revision"]
        while True:
            yield from (data.entry_of(entry, revision) for entry in page["entries"])
            if not (start := data.text_of(page, "next")):
                return
            page = self._transport.send(Request("GET", f"{path}&at={revision}&start={escape(start)}")).json

    def watch(
        self, key: str | bytes, *, prefix: bool = False, after: int | None = None
    ) -> Generator[Event, None, None]:
        """Yields every change of a key, or of the keys with that prefix, once and in order, through any outage.

        It begins after the revision `after`, or else when the loop has first reached a node. It ends when the client is
        closed. It raises `CompactedError` if no node has the next change any more.
        """
        path = f"/v1/watch?{'prefix' if prefix else 'key'}={escape(key)}"
        while not self._transport.closed.is_set():
            position = "" if after is None else f"&after={after}"
            with contextlib.closing(self._transport.events(path + position)) as events:
                for name, fields in events:
                    after = fields.get("revision", after)
                    if name == "change":
                        yield Event(fields["revision"], data.changes_of(fields))

    def follow(self, prefix: str | bytes) -> Generator[Snapshot, None, None]:
        """Yields a copy of the keys with a prefix, now and after each change, until the client is closed.

        Each copy shows one revision. If no node has the next change any more, it reads the keys again.
        """
        path = f"/v1/watch?prefix={escape(prefix)}"
        values: dict[str, str] = {}
        after = None
        while not self._transport.closed.is_set():
            if after is None:
                values.clear()
            try:
                position = "&initial" if after is None else f"&after={after}"
                with contextlib.closing(self._transport.events(path + position)) as events:
                    for name, fields in events:
                        for change in data.changes_of(fields):
                            if change.value is None:
                                values.pop(change.key, None)
                            else:
                                values[change.key] = change.value
                        # The first `progress` completes the initial values.
                        is_news = name == "change" or (name == "progress" and after is None)
                        after = fields.get("revision", after)
                        if is_news:
                            yield Snapshot(values, fields["revision"])
            except CompactedError:
                after = None

    def lease(self, ttl: float = 10, *, prefix: str = "") -> Lease:
        """Creates a lease that renews itself. Its id begins with `prefix`, which the user must have rights to write."""
        lease, sent = grant(self._transport, prefix, ttl)
        return Lease(self._transport, lease, ttl, sent, If(data.field("lease", lease)))

    def lock(self, name: str, *, ttl: float = 10, holder: str | None = None, wait: float | None = None) -> Lock:
        """Waits in a lock's queue, through any outage, and returns the held lock.

        After `wait` seconds it raises `LockHeldError`, or a timeout later `UnavailableError` in an outage.
        `ttl` is at least 3. `holder` tells people who has the lock, and is the host name by default.
        """
        holder = socket.gethostname() if holder is None else holder
        return acquire(self._transport, name, holder, ttl, math.inf if wait is None else wait)

    def try_lock(self, name: str, *, ttl: float = 10, holder: str | None = None) -> Lock | None:
        """Like `lock`, but returns None at once if the lock is taken."""
        with contextlib.suppress(LockHeldError):
            return self.lock(name, ttl=ttl, holder=holder, wait=0)
        return None

    def close(self) -> None:
        """Ends all requests and watches, also those of other threads. Leases that were not released expire."""
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


def escape(text: str | bytes) -> str:
    return quote(data.to_bytes(text), safe="")


def only_answer(result: TxnResult) -> Answer:
    [answer] = result.answers
    if answer.error:
        raise NotDoneError(answer.error, "the key was not changed")
    return answer


def secret_of_environment() -> str:
    file = os.environ.get("SYNOD_SECRET_FILE")
    return os.environ.get("SYNOD_SECRET") or (Path(file).read_text() if file else "")


def tls_of_environment() -> ssl.SSLContext:
    ca, certificate, key = (os.environ.get(f"SYNOD_TLS_{name}") or None for name in ("CA", "CERT", "KEY"))
    try:
        context = ssl.create_default_context(cafile=ca)
        if certificate:
            context.load_cert_chain(certificate, key)
    except OSError as error:
        raise ValueError(f"cannot load SYNOD_TLS_CA={ca}, _CERT={certificate} and _KEY={key}: {error}") from error
    return context
