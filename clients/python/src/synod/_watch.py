"""Watches that continue at another node, and the copy of keys that `follow` keeps with one."""

from __future__ import annotations

import json
import os
import time
import warnings

from ._data import Event, Json, Snapshot, changes_of, escape
from ._errors import CompactedError, NotDoneError, UnavailableError
from ._transport import NETWORK_ERRORS, Reply, Request, Transport, jittered

# A healthy node sends an event at least every 10 s.
SILENCE_MAX = 15.0
# The seconds between a failed stream and the next one.
PAUSE = 0.2
# `follow` skips copies only once its consumer has been behind for so many seconds, because revisions that arrive
# together do not make a consumer slow.
LAG_MAX = 0.1
# `follow` yields a copy after skipping for so many seconds, even if further changes have arrived.
SKIPPING_MAX = 1.0


class Stream:
    """The server-sent events of a watch, from one node at a time."""

    def __init__(self, transport: Transport, query: str) -> None:
        self._transport = transport
        self._path = "/v1/watch?" + query
        self._reply: Reply | None = None
        self._cluster: str | None = None
        self._pid = 0  # of the process that has last opened the stream
        self._buffer = bytearray()
        self._name = ""
        # These times outlast a step, because a consumer may cancel each step after a short wait.
        self._opens_at = 0.0
        self._silent_since: float | None = None

    @property
    def is_open(self) -> bool:
        if self._pid != os.getpid():  # a forked child would take events away from its parent
            self.close()
        return self._reply is not None

    async def open(self, position: str) -> None:
        """The stream stays closed if no node can serve it now."""
        if (pause := self._opens_at - time.monotonic()) > 0:
            await self._transport.closed.wait(pause)
        self._pid = os.getpid()
        try:
            self._reply = await self._transport.send_now(Request("GET", self._path + position, is_stream=True))
        except NotDoneError as error:
            self._opens_at = time.monotonic() + jittered(PAUSE)
            if isinstance(error, UnavailableError) or self._transport.closed.is_set():
                return
            raise
        earlier = self._cluster
        self._cluster = self._reply.response.header("synod-cluster") or earlier
        if earlier and earlier != self._cluster:
            self.close()
            raise CompactedError("compacted", "the cluster was created again, so its revisions are new")

    async def next(self, timeout: float) -> tuple[str, Json] | None:
        """The next event's name and fields. None: the stream has closed, or the timeout is 0 and no event is there."""
        if not (reply := self._reply):
            return None
        try:
            while not (line := await self._read_line(reply, timeout)).startswith("data:"):
                if line.startswith("event:"):
                    self._name = line[6:].strip()
            fields = json.loads(line[5:])
            if self._name != "end":
                return self._name, fields
            cause = fields["message"]
        except NETWORK_ERRORS as error:
            if timeout == 0 and isinstance(error, TimeoutError):
                return None
            cause = str(error)
        self.close()
        self._opens_at = time.monotonic() + jittered(PAUSE)
        if not self._transport.closed.is_set():
            host = self._transport.settings.nodes[reply.node].authority
            self._transport.leave(reply.node, UnavailableError("watch_ended", f"{host}: {cause}"))
        return None

    def close(self) -> None:
        if reply := self._reply:
            self._reply = None
            self._silent_since = None
            self._buffer.clear()
            reply.response.close()

    async def _read_line(self, reply: Reply, timeout: float) -> str:
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            now = time.monotonic()
            self._silent_since = self._silent_since or now
            if not (part := await reply.response.read(max(timeout - (now - self._silent_since), 0))):
                raise ConnectionError("the node has closed the watch")
            self._silent_since = None
            self._buffer += part
        line = self._buffer[:end].decode()
        del self._buffer[: end + 1]
        return line


class Watch:
    def __init__(self, transport: Transport, key: str | bytes, is_prefix: bool, after: int | None) -> None:
        if is_prefix and isinstance(is_prefix, str | bytes) and not key:
            warnings.warn("this watches every key: prefix is True or False, and the key is the prefix", stacklevel=3)
        self._closed = transport.closed
        self._stream = Stream(transport, f"{'prefix' if is_prefix else 'key'}={escape(key)}")
        self._after = after

    async def next(self) -> Event | None:
        """None: the client is closed."""
        while not self._closed.is_set():
            if not self._stream.is_open:
                await self._stream.open("" if self._after is None else "&after=" + escape(str(self._after)))
            elif event := await self._stream.next(SILENCE_MAX):
                name, fields = event
                self._after = fields.get("revision", self._after)
                if name == "change":
                    return Event(fields["revision"], changes_of(fields))
        return None

    def must_open(self) -> bool:
        return not self._stream.is_open

    def close(self) -> None:
        self._stream.close()


class Follower:
    def __init__(self, transport: Transport, prefix: str | bytes) -> None:
        self._closed = transport.closed
        self._stream = Stream(transport, "prefix=" + escape(prefix))
        self._values: dict[str, str] = {}
        self._collections: dict[str, str] = {}
        self._revision: int | None = None  # None: the values are incomplete
        self._caught_up = 0.0  # when no event was last left to apply
        self._has_news = False  # the consumer has not got the current values

    async def next(self) -> Snapshot | None:
        """None: the client is closed."""
        while not self._closed.is_set():
            if self._has_news:
                self._has_news = False
                return Snapshot(self._values, self._revision or 0, self._collections)
            if not self._stream.is_open:
                await self._open()
                continue
            if not (event := await self._stream.next(0)):
                event = await self._stream.next(SILENCE_MAX)
                self._caught_up = time.monotonic()
            if event and self._apply(*event):
                self._has_news = True
                if time.monotonic() - self._caught_up > LAG_MAX:
                    await self._catch_up()
        return None

    def must_open(self) -> bool:
        return not self._stream.is_open

    def close(self) -> None:
        self._stream.close()

    async def _open(self) -> None:
        if self._revision is None:
            self._values.clear()
            self._collections.clear()
        try:
            await self._stream.open("&initial" if self._revision is None else f"&after={self._revision}")
        except CompactedError:
            self._revision = None
        self._caught_up = time.monotonic()

    async def _catch_up(self) -> None:
        until = time.monotonic() + SKIPPING_MAX
        while event := await self._stream.next(0):
            self._apply(*event)
            if time.monotonic() > until:
                return
        self._caught_up = time.monotonic()

    def _apply(self, name: str, fields: Json) -> bool:
        """Returns whether there is a new copy. The first `progress` completes the initial values."""
        for change in changes_of(fields):
            if change.value is None:
                self._values.pop(change.key, None)
            else:
                self._values[change.key] = change.value
            if change.type is None or change.type == "string":
                self._collections.pop(change.key, None)
            else:
                self._collections[change.key] = change.type

        is_news = name == "change" or (name == "progress" and self._revision is None)
        self._revision = fields.get("revision", self._revision)
        return is_news
