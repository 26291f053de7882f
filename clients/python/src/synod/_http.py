"""HTTP/1.1 on a blocking socket.

`http.client` needs more time to parse a response's headers than this library needs for a whole call. It also cannot
read just what has arrived, as `follow` must.
"""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
import time
from collections.abc import Callable

from ._runtime import Message
from ._settings import Node

HEAD_BYTES_MAX = 1 << 16
READ_BYTES = 1 << 16
STATUS_LINE = re.compile(r"HTTP/1\.([01]) (\d{3})")
CHUNK_LINE = re.compile(r"[0-9a-fA-F]{1,15}\b")


class Connection:
    def __init__(self, node: Node, tls: ssl.SSLContext | None, patience: float, deadline: float) -> None:
        def timeout() -> float:
            return max(min(patience, deadline - time.monotonic()), 0.001)

        self.node = node
        self.tls = tls
        self.idle_since = 0.0
        self.buffer = bytearray()
        self._socket = socket.create_connection((node.host, node.port), timeout())
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if node.has_tls:
            assert tls, "the settings have a context if a node needs one"
            self._set_timeout(timeout())
            self._socket = tls.wrap_socket(self._socket, server_hostname=node.host)

    def send(self, message: Message, timeout: float) -> None:
        head = f"{message.method} {self.node.path}{message.path} HTTP/1.1\r\nHost: {self.node.authority}\r\n"
        for name, value in message.headers.items():
            head += f"{name}: {value}\r\n"
        if message.body is not None:
            head += f"Content-Length: {len(message.body)}\r\n"
        self._set_timeout(timeout)
        try:
            self._socket.sendall(head.encode() + b"\r\n" + (message.body or b""))
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass  # a node that refuses a large body answers before it has all of it

    def take_until(self, end: bytes, timeout: float) -> str:
        """Returns the text up to and including `end`."""
        while (length := self.buffer.find(end)) < 0:
            if len(self.buffer) > HEAD_BYTES_MAX:
                raise OSError("the response is not HTTP")
            self._receive(timeout)
        return self.take(length + len(end), timeout).decode("latin-1")

    def take(self, bytes_max: int, timeout: float) -> bytes:
        if not self.buffer:
            self._receive(timeout)
        data = bytes(self.buffer[:bytes_max])
        del self.buffer[:bytes_max]
        return data

    def interrupt(self) -> None:
        """Wakes the thread that reads. `SSLSocket.shutdown` would also take its TLS state away."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()

    def _receive(self, timeout: float) -> None:
        self._set_timeout(timeout)
        try:
            data = self._socket.recv(READ_BYTES)
        except (BlockingIOError, ssl.SSLWantReadError):
            raise TimeoutError("timed out") from None
        if not data:
            raise ConnectionAbortedError("the node has closed the connection")
        self.buffer += data

    def _set_timeout(self, timeout: float) -> None:
        if timeout != self._socket.gettimeout():  # setting it is a system call
            self._socket.settimeout(max(timeout, 0))


class Response:
    """Reads a response's head at once, and its body on demand. `on_close` learns whether the connection is reusable."""

    def __init__(self, connection: Connection, timeout: float, on_close: Callable[[Connection, bool], None]) -> None:
        self._connection = connection
        self._on_close = on_close
        self._head = connection.take_until(b"\r\n\r\n", timeout)
        if self._head.startswith("HTTP/1.1 100"):  # a proxy may send "Continue" unasked
            self._head = connection.take_until(b"\r\n\r\n", timeout)
        self._lower_head = self._head.lower()
        line = STATUS_LINE.match(self._head)
        length = self.header("content-length")
        if not line or line[2] < "200" or (length is not None and not (length.isdecimal() and len(length) < 19)):
            raise OSError("the response is not HTTP")
        self.status = int(line[2])
        self._is_last = line[1] == "0" or "close" in (self.header("connection") or "").lower()
        self._has_more_chunks = "\r\ntransfer-encoding:" in self._lower_head
        self._is_in_trailer = False
        # The unread bytes of the body, or of its current chunk. None: the body ends with the connection.
        self._left = 0 if self._has_more_chunks else None if length is None else int(length)

    def header(self, name: str) -> str | None:
        start = self._lower_head.find(f"\r\n{name}:")
        if start < 0:
            return None
        start += len(name) + 3
        return self._head[start : self._head.index("\r\n", start)].strip()

    async def read(self, timeout: float) -> bytes:
        if self._left is None:
            with contextlib.suppress(ConnectionAbortedError):
                return self._connection.take(READ_BYTES, timeout)
            return b""
        while self._left == 0 and self._has_more_chunks:
            self._on_chunk_line(self._connection.take_until(b"\r\n", timeout).strip())
        if self._left == 0:
            return b""
        data = self._connection.take(self._left, timeout)
        self._left -= len(data)
        return data

    def close(self) -> None:
        is_complete = self._left == 0 and not self._has_more_chunks
        self._on_close(self._connection, is_complete and not self._is_last and not self._connection.buffer)

    def _on_chunk_line(self, line: str) -> None:
        if self._is_in_trailer:
            self._has_more_chunks = line != ""
        elif size := CHUNK_LINE.match(line):
            self._left = int(size[0], 16)
            self._is_in_trailer = self._left == 0
        elif line:  # an empty line ends the previous chunk
            raise OSError("the response has a malformed chunk")
