"""Connects to a node, and upgrades the connection to a channel. All of this blocks, so both clients use a thread."""

import contextlib
import functools
import operator
import re
import socket
import ssl
import time

from ._codec import refusal
from ._errors import NotDoneError, SynodError, UnavailableError
from ._settings import Credentials, Node, Settings

RESPONSE_BYTES_MAX = 1 << 16
STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
TLS_RECORD_BYTES = 1 << 14


class Tls:
    """TLS without I/O. Threads could not share an `ssl.SSLSocket`."""

    def __init__(self, context: ssl.SSLContext, host: str) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host.rstrip("."))

    def shake_hands(self, link: Link) -> None:
        """The last message leaves with the first data."""
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return self.session.do_handshake()
            link.socket.sendall(self._outgoing.read())
            self._incoming.write(link.receive())

    def encrypt(self, data: bytes) -> bytes:
        rest = memoryview(data)
        while rest:
            rest = rest[self.session.write(rest) :]
        return self._outgoing.read()

    def decrypt(self, data: bytes) -> bytes:
        self._incoming.write(data)
        parts = []
        with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            while (self._incoming.pending or self.session.pending()) and (part := self.session.read(TLS_RECORD_BYTES)):
                parts.append(part)
        return b"".join(parts)


class Link:
    """A connection to a node. It closes when nothing refers to it any more."""

    def __init__(self, connected: socket.socket, authority: str, until: float) -> None:
        self.socket = connected
        self.authority = authority
        self.tls: Tls | None = None
        self.cluster = ""
        self.log_time = 0
        self.leads = False
        self._until = until
        self._close = functools.partial(socket.SocketType.close, connected)

    # Python drops a KeyboardInterrupt that is raised in a finalizer, so this one runs no Python code.
    __del__ = property(operator.attrgetter("_close"))

    def receive(self) -> bytes:
        """Only for the handshakes."""
        self.socket.settimeout(max(self._until - time.monotonic(), 0.001))
        if not (data := self.socket.recv(RESPONSE_BYTES_MAX)):
            raise ConnectionError("the node has closed the connection")
        return data


def dial(settings: Settings, node: Node, patience: float) -> Link | SynodError:
    """No failure here leaves a write in doubt."""
    credentials = settings.credentials
    result = try_dial(settings, node, credentials, patience)
    if isinstance(result, SynodError) and result.code in ("network", "tls", "unauthorized"):
        settings.reload()
        if settings.credentials is not credentials:
            return try_dial(settings, node, settings.credentials, patience)
    return result


def try_dial(settings: Settings, node: Node, credentials: Credentials, patience: float) -> Link | SynodError:
    try:
        link = connect(node, patience)
        if node.has_tls:
            secure(link, node, credentials)
        pin = f"Synod-Cluster: {settings.cluster}\r\n" if settings.cluster else ""
        return upgrade(link, node, credentials.headers + pin)
    except ssl.SSLCertVerificationError as error:
        return NotDoneError("tls", f"{node.authority}: {error}")
    except TimeoutError:
        return UnavailableError("timeout", f"{node.authority}: timed out")
    except (OSError, ValueError) as error:
        return UnavailableError("network", f"{node.authority}: {error}")


def connect(node: Node, patience: float) -> Link:
    addresses = socket.getaddrinfo(node.host, node.port, type=socket.SOCK_STREAM)

    # The node's time begins only after the lookup, and a dead address leaves time for the next one.
    until = time.monotonic() + patience
    while True:
        family, kind, protocol, _, address = addresses.pop(0)
        try:
            link = Link(socket.socket(family, kind, protocol), node.authority, until)
            link.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.socket.settimeout(max((until - time.monotonic()) / (len(addresses) + 1), 0.001))
            link.socket.connect(address)
        except OSError:
            if not addresses:
                raise
        else:
            return link


def secure(link: Link, node: Node, credentials: Credentials) -> None:
    assert credentials.tls, "the settings have a context if a node needs one"
    link.tls = Tls(credentials.tls, node.host)
    link.tls.shake_hands(link)

    # A node's certificate need not list the host of its main port, but no user may pose as a node.
    if credentials.checks_identity:
        names = (link.tls.session.getpeercert() or {}).get("subjectAltName", ())
        uris = [str(name[1]) for name in names if name[0] == "URI"]
        if len(uris) != 1 or not re.fullmatch(r"synod://[^/]+/node/\d+", uris[0]):
            raise ssl.SSLCertVerificationError(0, f"its certificate is for {uris}, and not for a node")
        if credentials.cluster_name and not uris[0].startswith(f"synod://{credentials.cluster_name}/"):
            words = f"its certificate is for {uris[0]}, and not for the cluster {credentials.cluster_name}"
            raise ssl.SSLCertVerificationError(0, words)


def upgrade(link: Link, node: Node, headers: str) -> Link | SynodError:
    request = f"GET {node.path}/v1/channel HTTP/1.1\r\nHost: {node.authority}\r\n"
    data = f"{request}Connection: Upgrade\r\nUpgrade: synod\r\n{headers}\r\n".encode()
    link.socket.sendall(link.tls.encrypt(data) if link.tls else data)

    status, fields, body = read_response(link)
    if status == 101:
        link.cluster = fields.get("synod-cluster", "")
        link.log_time = int(fields.get("synod-log-time", 0))
        link.leads = fields.get("synod-leader") == "true"
        link.socket.setblocking(False)
        return link

    error = refusal(node.authority, status, body)
    if error.code == "no_route" or (status == 400 and b"binary port" in body):
        return NotDoneError("old_node", f"{node.authority} is older than this library: upgrade the nodes first")
    return error if isinstance(error, NotDoneError) else UnavailableError(error.code, error.message)


def read_response(link: Link) -> tuple[int, dict[str, str], bytes]:
    """The status, the headers, and the body of a refusal. A node sends no frame before it has got one."""

    def extended(data: bytes) -> bytes:
        if len(data) > RESPONSE_BYTES_MAX:
            raise ConnectionError("the response is too large")
        return data + (link.tls.decrypt(link.receive()) if link.tls else link.receive())

    body = b""
    status = 100
    while status in (100, 102, 103):  # a proxy may send these unasked
        while b"\r\n\r\n" not in body:
            body = extended(body)
        head, _, body = body.partition(b"\r\n\r\n")
        if not (line := STATUS_LINE.match(head)):
            raise ConnectionError("the response is not HTTP")
        status = int(line[1])

    lines = (line.partition(":") for line in head.decode("latin-1").lower().split("\r\n"))
    fields = {name: value.strip() for name, _, value in lines}
    while status != 101 and len(body) < int(fields.get("content-length", 0)):
        body = extended(body)
    return status, fields, body
