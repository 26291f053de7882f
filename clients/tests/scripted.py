"""A server in the place of a node. It accepts channels, gives prepared answers, and notes the calls."""

import contextlib
import http.client
import json
import socket
import socketserver
import ssl
import struct
import threading
import zlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from harness import in_background, own_host

PING, PONG, CALL, ANSWER, CANCEL = 0x02, 0x03, 0x32, 0x33, 0x34
METHODS = {1: "GET", 2: "PUT", 3: "POST", 4: "DELETE"}
EVENTS = {"initial": 1, "change": 2, "progress": 3}
CLUSTER = "a" * 16
LOG_TIME = 1_000_000

# The connection closes without an answer.
LOST = "lost"
# The connection stays open, but nothing on it is answered any more, not even a PING.
FROZEN = "frozen"


class Name(NamedTuple):
    client: bytes
    number: int
    valid_until: int


class Seen(NamedTuple):
    """A call. Its path includes the query, and its body is decoded if the method is POST."""

    method: str
    path: str
    subject: bytes
    body: Any
    name: Name | None
    settles: bool
    emptied: bool


class Calls(list[Seen]):
    """The calls in the order of their arrival, and what else the clients have sent."""

    def __init__(self) -> None:
        super().__init__()
        self.upgrades: list[http.client.HTTPMessage] = []  # the headers of each connection
        self.cancelled: list[Seen] = []
        self.pings = 0


class Answer(NamedTuple):
    body: bytes
    status: int = 200
    has_more: bool = False


class Delayed(NamedTuple):
    """An answer that comes later. Other calls and pings are answered meanwhile."""

    seconds: float
    script: Script


type Script = Answer | Delayed | str | bytes | None | list[Script] | dict[str, Script] | Callable[[Seen], Script]


def frame(kind: int, request_id: int, body: bytes, flags: int = 0) -> bytes:
    rest = struct.pack(">BBHQ", kind, flags, 0, request_id) + body
    length = struct.pack(">I", len(rest))
    return length + struct.pack(">I", zlib.crc32(length + rest)) + rest


def response(fields: object, status: int = 200) -> Answer:
    return Answer(json.dumps(fields).encode(), status)


def refusal(status: int, code: str) -> Answer:
    outcome = "unknown" if status == 504 else "not_done"
    return response({"error": code, "message": "refused", "outcome": outcome}, status)


def entry(value: str = "", version: int = 1) -> Answer:
    """The answer to a get."""
    return Answer(struct.pack(">4Q", version, version, version, 0) + value.encode())


def page(values: dict[str, str], following: str = "", keys_only: bool = False) -> Answer:
    """The answer to a list, at revision 1."""
    body = struct.pack(">QIH", 1, len(values), len(following)) + following.encode()
    for key, value in values.items():
        body += struct.pack(">H", len(key)) if keys_only else struct.pack(">BHIQQ", 1, len(key), len(value), 1, 0)
    return Answer(body + "".join(key + value for key, value in values.items()).encode())


def event(
    kind: str, revision: int = 0, last: int = 0, emptied: tuple[str, str] | None = None, **values: str | None
) -> Answer:
    """One answer to a watch. The value `None` is a delete."""
    records = [(7, *emptied)] if emptied else []
    records += [(int(value is not None), key, value or "") for key, value in values.items()]
    body = struct.pack(">BQQI", EVENTS[kind], revision, last, len(records))
    body += b"".join(struct.pack(">BHI", type_, len(key), len(value)) for type_, key, value in records)
    return Answer(body + "".join(key + value for _, key, value in records).encode(), has_more=True)


def done() -> Script:
    """What a healthy node would answer to any call. Every lock is free, and is never broken."""

    def answer(call: Seen) -> Script:
        match call.method, call.path.partition("?")[0]:
            case "GET", "/v1/keys/":
                return entry()
            case "PUT" | "DELETE", "/v1/keys/":
                return Answer(struct.pack(">Q", 1))
            case "GET", "/v1/watch":
                return event("progress", 1)
            case "POST", "/v1/leases":
                return response({"id": call.body.get("prefix", "") + "1", "hold": "lease"}, 201)
            case "POST", "/v1/locks/":
                return response({"held": True, "token": 1, "key": f"lock/{call.subject.decode()}", "hold": "lock"})
            case "POST", "/v1/renewals":
                return response({"lost": []})
            case "GET", "/v1/holds/":
                return None
        return response({"held": True, "answers": [{"answer": "done"}], "revision": 1})

    return answer


def http_refusal(status: int, code: str) -> bytes:
    """An `upgrade` that refuses the channel."""
    body = refusal(status, code).body
    return b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def accepted(cluster: str = CLUSTER, leads: bool = False) -> bytes:
    """An `upgrade` that accepts the channel."""
    head = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: synod\r\n"
    head += f"Synod-Cluster: {cluster}\r\nSynod-Log-Time: {LOG_TIME}\r\nSynod-Leader: {json.dumps(leads)}\r\n\r\n"
    return head.encode()


def call_of(body: bytes) -> Seen:
    method, flags, path_length, subject_length = struct.unpack_from(">BBHH", body)
    name = Name(*struct.unpack_from(">16sQQ", body, 6)) if flags & 1 else None
    start = 38 if name else 6
    path, subject = struct.unpack_from(f"{path_length}s{subject_length}s", body, start)
    rest = body[start + path_length + subject_length :]
    content = json.loads(rest) if METHODS[method] == "POST" else rest
    return Seen(METHODS[method], path.decode(), subject, content, name, bool(flags & 2), bool(flags & 4))


class Connection(socketserver.StreamRequestHandler):
    server: Server
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with contextlib.suppress(OSError, EOFError):
            if self.upgrade():
                self.serve_frames()

    def upgrade(self) -> bool:
        if not self.rfile.readline():
            return False
        seen = self.server.seen
        seen.upgrades.append(http.client.parse_headers(self.rfile))
        head = self.server.upgrades[min(len(seen.upgrades), len(self.server.upgrades)) - 1]
        if not isinstance(head, bytes):
            self.play(head, None, 0)
            return False
        self.wfile.write(head)
        return b" 101 " in head

    def serve_frames(self) -> None:
        seen = self.server.seen
        calls = {}
        while len(header := self.rfile.read(20)) == 20:
            length, _, kind, flags, _, request_id = struct.unpack(">IIBBHQ", header)
            body = self.rfile.read(length - 12)
            if len(body) < length - 12:
                return
            assert frame(kind, request_id, body, flags) == header + body, "the frame is malformed"

            if kind == PING:
                seen.pings += 1
                self.wfile.write(frame(PONG, 0, body))
            elif kind == CANCEL:
                seen.cancelled.append(calls[request_id])
            else:
                call = calls[request_id] = call_of(body)
                script = self.server.scripts[min(len(seen), len(self.server.scripts) - 1)]
                seen.append(call)
                self.play(script, call, request_id)

    def play(self, script: Script, call: Seen | None, request_id: int) -> None:
        if isinstance(script, Answer):
            body = struct.pack(">HQ", script.status, LOG_TIME) + script.body
            self.wfile.write(frame(ANSWER, request_id, body, int(script.has_more)))
        elif isinstance(script, Delayed):
            threading.Timer(script.seconds, self.play, [script.script, call, request_id]).start()
        elif isinstance(script, bytes):
            self.wfile.write(script)
        elif isinstance(script, list):
            for part in script:
                self.play(part, call, request_id)
        elif isinstance(script, dict):
            self.play(script.get(call.path.partition("?")[0]), call, request_id)
        elif callable(script):
            self.play(script(call), call, request_id)
        elif script is not None:
            if script == LOST:
                self.request.shutdown(socket.SHUT_WR)  # a reset would overtake the earlier answers
            while self.rfile.read1():
                pass
            raise EOFError


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, host: str, scripts: tuple[Script, ...], upgrades: list[bytes | str]) -> None:
        super().__init__((host, 0), Connection)
        self.scripts = scripts or (None,)
        self.upgrades = upgrades
        self.seen = Calls()


@contextlib.contextmanager
def scripted(
    *scripts: Script,
    host: str | None = None,
    upgrade: bytes | str | list[bytes | str] | None = None,
    tls: ssl.SSLContext | None = None,
) -> Iterator[tuple[str, Calls]]:
    """Yields the URL and the list of calls. Each call gets the next script, and the last one is repeated.

    A script is an `Answer`, `Delayed`, `None` for no answer, `LOST`, `FROZEN`, or raw bytes. It can also be a list of
    scripts to play in order, a dict with the script for each path (without query and subject), or a function that
    chooses one.

    `upgrade` is the response to the request for a channel, or `LOST` or `FROZEN`. A list has one per connection.
    """
    upgrades = upgrade if isinstance(upgrade, list) else [upgrade or accepted()]
    with Server(host or own_host(), scripts, upgrades) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        in_background(server.serve_forever, 0.01)
        try:
            yield "http://{}:{}".format(*server.server_address), server.seen
        finally:
            server.shutdown()
