"""HTTP on a blocking socket."""

import contextlib
import socket
import ssl
import time
from collections.abc import Callable

from ._pool import is_readable
from ._settings import Node
from ._wire import EndOfStreamError, Parser

READ_BYTES = 1 << 16


class Connection:
    def __init__(self, node: Node, tls: ssl.SSLContext | None, patience: float, deadline: float) -> None:
        def timeout() -> float:
            return max(min(patience, deadline - time.monotonic()), 0.001)

        self.node = node
        self.tls = tls
        self.buffer = bytearray()
        self._socket = socket.create_connection((node.host, node.port), timeout())
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if node.has_tls:
            assert tls, "the settings have a context if a node needs one"
            self._set_timeout(timeout())
            self._socket = tls.wrap_socket(self._socket, server_hostname=node.host)

    def send(self, data: bytes, timeout: float) -> None:
        self._set_timeout(timeout)
        try:
            self._socket.sendall(data)
        except BrokenPipeError, ConnectionResetError, ssl.SSLEOFError:
            pass  # a node that refuses a large body answers before it has all of it

    def is_quiet(self) -> bool:
        return not is_readable(self._socket.fileno())

    def interrupt(self) -> None:
        """Wakes the thread that reads. `SSLSocket.shutdown` would also take its TLS state away."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()

    def receive(self, timeout: float) -> None:
        self._set_timeout(timeout)
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError, ssl.SSLWantReadError:
            raise TimeoutError("timed out") from None
        if not data:
            raise EndOfStreamError
        self.buffer += data

    def _set_timeout(self, timeout: float) -> None:
        if timeout != self._socket.gettimeout():  # setting it is a system call
            self._socket.settimeout(max(timeout, 0))


class Response(Parser):
    """Reads a response's head at once, and its body on demand. `on_close` learns whether the connection is reusable."""

    def __init__(self, connection: Connection, timeout: float, on_close: Callable[[Connection, bool], None]) -> None:
        super().__init__(connection.buffer)
        self._connection = connection
        self._on_close = on_close
        until = time.monotonic() + timeout
        while not (connection.buffer and self.take_head()):
            connection.receive(timeout)
            timeout = until - time.monotonic()

    async def read(self, timeout: float) -> bytes:
        while (part := self.take_part()) is None:
            try:
                self._connection.receive(timeout)
            except EndOfStreamError:
                return self.take_end()
        return part

    def interrupt(self) -> None:
        self._connection.interrupt()

    def close(self) -> None:
        self._on_close(self._connection, self.is_reusable())
