"""The connections of a client, for both runtimes."""

import os
import select
import ssl
import threading
import time
from collections import defaultdict, deque
from typing import Protocol

from ._settings import Node

# A node closes an idle connection after 75 s.
IDLE_SECONDS_MAX = 60.0
# A connection that has just answered is not worth a system call.
UNCHECKED_SECONDS = 0.001
# Renewals and lock requests need connections beside those of the calls.
SPARE_CONNECTIONS = 64


class Connection(Protocol):
    node: Node
    tls: ssl.SSLContext | None

    def is_quiet(self) -> bool:
        """Whether nothing has arrived since the last response, not even the end of the stream."""

    def interrupt(self) -> None:
        """Fails the request that is using the connection."""

    def close(self) -> None: ...


class Pool[C: Connection]:
    def __init__(self, calls_max: int) -> None:
        self._idle_max = calls_max + SPARE_CONNECTIONS  # for each node
        self._mutex = threading.RLock()
        self._idle: dict[Node, deque[tuple[C, float]]] = defaultdict(deque)  # each with its last use, the newest last
        self._busy: set[C] = set()
        self._is_closed = False
        self._pid = os.getpid()

    def add(self, connection: C) -> None:
        """Adds a connection that is in use."""
        with self._mutex:
            if self._is_closed:
                connection.close()
                raise OSError("the client is closed")
            self._busy.add(connection)

    def take(self, node: Node, tls: ssl.SSLContext | None) -> C | None:
        now = time.monotonic()
        with self._mutex:
            idle = self._idle[node]
            while idle and now - idle[0][1] > IDLE_SECONDS_MAX:
                idle.popleft()[0].close()
            while idle:
                connection, used = idle.pop()
                # A write to a connection that the node has closed would have an unknown outcome.
                if connection.tls is tls and (now - used < UNCHECKED_SECONDS or connection.is_quiet()):
                    self._busy.add(connection)
                    return connection
                connection.close()
            return None

    def give_back(self, connection: C, is_reusable: bool) -> None:
        if not is_reusable and self._pid != os.getpid():  # a thread of the parent may have held the mutex at the fork
            connection.close()
            return
        with self._mutex:
            self._busy.discard(connection)
            idle = self._idle[connection.node]
            if is_reusable and not self._is_closed and len(idle) < self._idle_max:
                idle.append((connection, time.monotonic()))
            else:
                connection.close()

    def discard(self, connection: C, error: BaseException) -> None:
        """Closes the connection of a request that has got no response."""
        self.give_back(connection, False)
        if isinstance(error, OSError):  # a machine that has lost its power closes no connection
            self._close_idle(connection.node)

    def close(self) -> None:
        with self._mutex:
            self._is_closed = True
            for node in list(self._idle):
                self._close_idle(node)
            for connection in list(self._busy):
                connection.interrupt()

    def _close_idle(self, node: Node) -> None:
        with self._mutex:
            while self._idle[node]:
                self._idle[node].pop()[0].close()


def is_readable(descriptor: int) -> bool:
    if not hasattr(select, "poll"):  # on Windows, or under eventlet
        return bool(select.select([descriptor], [], [], 0)[0])
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))
