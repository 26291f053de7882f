"""HTTP/1.1 without I/O, for both clients.

`http.client` and aiohttp need more time for a request than this library needs for a whole call.
"""

import re

from ._runtime import Message
from ._settings import Node

HEAD_BYTES_MAX = 1 << 16
STATUS_LINE = re.compile(r"HTTP/1\.([01]) (\d{3})")
CHUNK_LINE = re.compile(r"[0-9a-fA-F]{1,15}\b")


class EndOfStreamError(ConnectionError):
    def __init__(self) -> None:
        super().__init__("the node has closed the connection")


def encode(node: Node, message: Message) -> bytes:
    head = f"{message.method} {node.path}{message.path} HTTP/1.1\r\nHost: {node.authority}\r\n{message.headers}"
    if message.body is None:
        return f"{head}\r\n".encode()
    head += f"Content-Type: application/json\r\nContent-Length: {len(message.body)}\r\n\r\n"
    return head.encode() + message.body


class Parser:
    """Takes one response out of the buffer that a connection fills. A malformed response is an `OSError`."""

    def __init__(self, buffer: bytearray) -> None:
        self._buffer = buffer

    def take_head(self) -> bool:
        """Returns whether the head has arrived. The other methods work only after that."""
        head = self._take_until(b"\r\n\r\n")
        while head.startswith("HTTP/1.1 1"):  # a proxy may send "Continue" unasked
            head = self._take_until(b"\r\n\r\n")
        if not head:
            return False
        self._head = head
        self._lower_head = head.lower()
        line = STATUS_LINE.match(head)
        length = self.header("content-length")
        if not line or line[2] < "200" or (length is not None and not (length.isdecimal() and len(length) < 19)):
            raise OSError("the response is not HTTP")
        self.status = int(line[2])
        self._is_last = line[1] == "0" or "close" in (self.header("connection") or "").lower()
        self._has_more_chunks = "\r\ntransfer-encoding:" in self._lower_head
        self._is_in_trailer = False
        self.unread = 0 if self._has_more_chunks else None if length is None else int(length)
        """The remaining bytes of the body, or of its current chunk. None: the body ends with the connection."""
        return True

    def header(self, name: str) -> str | None:
        start = self._lower_head.find(f"\r\n{name}:")
        if start < 0:
            return None
        start += len(name) + 3
        return self._head[start : self._head.index("\r\n", start)].strip()

    def take_part(self) -> bytes | None:
        """The next part of the body, which is empty at its end. None: more must arrive first."""
        while self.unread == 0:
            if not self._has_more_chunks:
                return b""
            if not (line := self._take_until(b"\r\n")):
                return None
            self._on_chunk_line(line.strip())
        part = bytes(self._buffer[: self.unread])
        del self._buffer[: self.unread]
        if self.unread:
            self.unread -= len(part)
        return part or None

    def take_end(self) -> bytes:
        """Takes the place of `take_part` once the node has closed the connection."""
        if self.unread is not None:
            raise EndOfStreamError
        return b""

    def is_reusable(self) -> bool:
        """Whether the connection can take another request."""
        return self.unread == 0 and not (self._has_more_chunks or self._is_last or self._buffer)

    def _take_until(self, end: bytes) -> str:
        """The text up to and including `end`, or nothing if that has not arrived."""
        if (length := self._buffer.find(end)) < 0:
            if len(self._buffer) > HEAD_BYTES_MAX:
                raise OSError("the response is not HTTP")
            return ""
        length += len(end)
        text = self._buffer[:length].decode("latin-1")
        del self._buffer[:length]
        return text

    def _on_chunk_line(self, line: str) -> None:
        if self._is_in_trailer:
            self._has_more_chunks = line != ""
        elif size := CHUNK_LINE.match(line):
            self.unread = int(size[0], 16)
            self._is_in_trailer = self.unread == 0
        elif line:  # an empty line ends the previous chunk
            raise OSError("the response has a malformed chunk")
