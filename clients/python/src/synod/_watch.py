"""Watches that continue at another node, and the copy of keys that `follow` keeps with one."""

import json
import os
import time
import warnings
from collections import deque
from dataclasses import dataclass, replace

from ._data import Change, Event, Json, Snapshot, changes_of, escape, text_of, to_bytes
from ._errors import CompactedError, NotDoneError, UnavailableError
from ._transport import NETWORK_ERRORS, Reply, Transport, jittered

# A healthy node sends an event at least every 10 s.
SILENCE_MAX = 15.0
# The seconds between a failed stream and the next one.
PAUSE = 0.2
# `follow` skips copies only once its consumer has been behind for so many seconds, because revisions that arrive
# together do not make a consumer slow.
LAG_MAX = 0.1
# `follow` yields a copy after skipping for so many seconds, even if further changes have arrived.
SKIPPING_MAX = 1.0


@dataclass(frozen=True)
class Emptying(Event):
    """An event that empties ranges before its changes. Only `follow` asks for these."""

    ranges: tuple[tuple[bytes, bytes], ...] = ()
    """Each has its first key, and the key after its last one. An empty end is no bound."""

    def covers(self, key: str) -> bool:
        data = to_bytes(key)
        return any(start <= data and (not end or data < end) for start, end in self.ranges)


def event_of(fields: Json) -> Event:
    if emptied := fields.get("emptied"):
        ranges = tuple((to_bytes(text_of(it, "start")), to_bytes(text_of(it, "end"))) for it in emptied)
        return Emptying(fields["revision"], changes_of(fields), ranges=ranges)
    return Event(fields["revision"], changes_of(fields))


class Stream:
    """The server-sent events of a watch, from one node at a time."""

    def __init__(self, transport: Transport, query: str, wants_emptied: bool) -> None:
        self._transport = transport
        self._wants_emptied = wants_emptied
        self._path = "/v1/watch?" + query
        self._reply: Reply | None = None
        self._pid = 0  # of the process that has last opened the stream
        self._buffer = bytearray()
        self._name = ""
        self._is_frozen = False  # a call has found the stream's node frozen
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
            self._reply = await self._transport.open_stream(self._path + position, self._wants_emptied)
        except NotDoneError as error:
            self._opens_at = time.monotonic() + jittered(PAUSE)
            if isinstance(error, UnavailableError) or self._transport.closed.is_set():
                return
            raise
        self._is_frozen = False
        self._transport.streams().add(self._reply.node, self._interrupt)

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
            cause = "the node does not answer" if self._is_frozen else str(error)
        self.close()
        self._opens_at = time.monotonic() + jittered(PAUSE)
        if not self._transport.closed.is_set():
            host = self._transport.settings.nodes[reply.node].authority
            self._transport.leave(reply.node, UnavailableError("watch_ended", f"{host}: {cause}"))
        return None

    def close(self) -> None:
        if reply := self._reply:
            self._transport.streams().remove(reply.node, self._interrupt)
            self._reply = None
            self._silent_since = None
            self._buffer.clear()
            reply.response.close()

    def _interrupt(self) -> None:
        if reply := self._reply:
            self._is_frozen = True
            reply.response.interrupt()

    async def _read_line(self, reply: Reply, timeout: float) -> str:
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            now = time.monotonic()
            self._silent_since = self._silent_since or now
            if not (part := await reply.response.read(max(timeout - (now - self._silent_since), 0))):
                raise ConnectionError("the node has closed the watch")
            self._silent_since = None
            self._transport.streams().heard[reply.node] = time.monotonic()
            self._buffer += part
        line = self._buffer[:end].decode()
        del self._buffer[: end + 1]
        return line


class Watch:
    def __init__(
        self,
        transport: Transport,
        key: str | bytes,
        is_prefix: bool,
        after: int | None,
        initial: bool,
        wants_emptied: bool = False,
    ) -> None:
        if is_prefix and isinstance(is_prefix, str | bytes) and not key:
            warnings.warn("this watches every key: prefix is True or False, and the key is the prefix", stacklevel=3)
        self._closed = transport.closed
        self._stream = Stream(transport, f"{'prefix' if is_prefix else 'key'}={escape(key)}", wants_emptied)
        self._after = after
        self._needs_initial = initial
        self._present: dict[str, Change] = {}  # the initial keys that the current stream has sent so far
        self._ready: deque[Event] = deque()
        self._held: Event | None = None  # waits until it is known whether its write has another event
        self._write_end = 0  # the last revision of the latest write that has several

    async def next(self) -> Event | None:
        """None: the client is closed."""
        while not self._closed.is_set():
            if self.must_open():
                await self.open()
            elif event := await self.read(SILENCE_MAX):
                return event
        return None

    def must_open(self) -> bool:
        return not self._ready and not self._stream.is_open

    async def open(self) -> None:
        self._present = {}
        position = "" if self._after is None else "&after=" + escape(str(self._after))
        await self._stream.open(position + ("&initial" if self._needs_initial else ""))

    async def read(self, timeout: float) -> Event | None:
        """The next event of the current stream. None means the same as in `Stream.next`."""
        while not self._ready and (received := await self._stream.next(timeout)):
            name, fields = received
            self._after = fields.get("revision", self._after)
            if name == "initial":
                self._collect(changes_of(fields))
            elif name == "progress" and self._needs_initial:  # the initial keys are complete
                self._ready.append(Event(fields["revision"], list(self._present.values()), is_initial=True))
                self._needs_initial = False
                self._present = {}
            elif name in ("change", "progress"):
                self._advance(fields, is_change=name == "change")
        return self._ready.popleft() if self._ready else None

    def close(self) -> None:
        self._stream.close()

    def _advance(self, fields: Json, is_change: bool) -> None:
        revision = fields["revision"]
        if self._held and (is_change or revision >= self._write_end):
            self._ready.append(replace(self._held, is_continued=is_change and revision <= self._write_end))
            self._held = None

        self._write_end = max(self._write_end, fields.get("last_revision", 0))
        if is_change and revision < self._write_end:
            self._held = event_of(fields)
        elif is_change:
            self._ready.append(event_of(fields))

    def _collect(self, changes: list[Change]) -> None:
        """A later page corrects the keys that have changed since an earlier one."""
        for change in changes:
            if change.value is None:
                self._present.pop(change.key, None)
            else:
                self._present[change.key] = change


class Follower:
    def __init__(self, transport: Transport, prefix: str | bytes) -> None:
        self._transport = transport
        self._prefix = prefix
        self._watch = self._new_watch()
        self._values: dict[str, str] = {}
        self._collections: dict[str, str] = {}
        self._revision = 0
        self._caught_up = 0.0  # when no event was last left to apply
        self._has_news = False  # the consumer has not got the current values, and no write is half applied

    async def next(self) -> Snapshot | None:
        """None: the client is closed."""
        while not self._transport.closed.is_set():
            if self._has_news:
                self._has_news = False
                return Snapshot(self._values, self._revision, self._collections)
            if self.must_open():
                await self._open()
                continue
            if not (event := await self._watch.read(0)):
                event = await self._watch.read(SILENCE_MAX)
                self._caught_up = time.monotonic()
            if event:
                self._apply(event)
                if time.monotonic() - self._caught_up > LAG_MAX:
                    await self._catch_up()
        return None

    def must_open(self) -> bool:
        return self._watch.must_open()

    def close(self) -> None:
        self._watch.close()

    def _new_watch(self) -> Watch:
        return Watch(self._transport, self._prefix, is_prefix=True, after=None, initial=True, wants_emptied=True)

    async def _open(self) -> None:
        try:
            await self._watch.open()
        except CompactedError:
            self._watch = self._new_watch()
        self._caught_up = time.monotonic()

    async def _catch_up(self) -> None:
        until = time.monotonic() + SKIPPING_MAX
        while event := await self._watch.read(0):
            self._apply(event)
            if self._has_news and time.monotonic() > until:
                return
        self._caught_up = time.monotonic()

    def _apply(self, event: Event) -> None:
        if event.is_initial:
            self._values.clear()
            self._collections.clear()
        if isinstance(event, Emptying):
            for key in list(filter(event.covers, self._values)):
                del self._values[key]
                self._collections.pop(key, None)

        for change in event.changes:
            if change.value is None:
                self._values.pop(change.key, None)
            else:
                self._values[change.key] = change.value
            if change.type is None or change.type == "string":
                self._collections.pop(change.key, None)
            else:
                self._collections[change.key] = change.type

        self._revision = event.revision
        self._has_news = not event.is_continued
