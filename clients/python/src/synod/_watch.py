"""Watches that continue at another node, and the copy of keys that `follow` keeps with one."""

import contextlib
import math
import time
import warnings
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, replace

from ._channel import LAG_MAX, OVERRUN, backlog_of
from ._codec import CHANGE, GET, INITIAL, PROGRESS, Range, events_of
from ._data import Change, Entry, Event, Snapshot, escape, to_bytes
from ._errors import CompactedError, NotDoneError, UnavailableError
from ._keys import Listing
from ._lanes import WATCHES
from ._transport import Reply, Request, Transport

# The least seconds between two streams of a watch.
PAUSE = 0.2
# `follow` yields a copy after skipping for so many seconds, even if further changes have arrived.
SKIPPING_MAX = 1.0


@dataclass(frozen=True)
class Emptying(Event):
    """An event that empties ranges before its changes. Only `follow` asks for these."""

    ranges: tuple[Range, ...] = ()

    def covers(self, key: str) -> bool:
        data = to_bytes(key)
        return any(start <= data and (not end or data < end) for start, end in self.ranges)


class Stream:
    """The events of a watch, from one node at a time."""

    def __init__(self, transport: Transport, query: str, after: int | None, initial: bool, wants_emptied: bool) -> None:
        self._transport = transport
        self._query = query
        self._after = after
        self._needs_initial = initial
        self._wants_emptied = wants_emptied
        self._reply: Reply | None = None
        self._opens_at = 0.0
        self._present: dict[str, Change] = {}  # the initial keys that the current node has sent so far
        self._ready: deque[Event] = deque()
        self._held: Event | None = None  # waits until it is known whether its write has another event
        self._write_end = 0  # the last revision of the latest write that has several

    def must_open(self) -> bool:
        # A forked child would take events away from its parent.
        return not self._ready and not (self._reply and self._reply.channel.is_own())

    def close(self) -> None:
        if reply := self._reply:
            self._reply = None
            reply.channel.end(reply.call)
            if reached := reply.call.reached:
                self._after = max(reached, self._after or 0)

    async def _open(self, deadline: float | None = None) -> None:
        """The stream stays closed if no node can serve it now."""
        self.close()
        self._present = {}
        if (pause := self._opens_at - time.monotonic()) > 0:
            await self._transport.closed.wait(pause)
        self._opens_at = time.monotonic() + PAUSE

        path = "/v1/watch?" + self._query + ("" if self._after is None else "&after=" + escape(str(self._after)))
        path += "&initial" if self._needs_initial else ""
        request = Request(GET, path.encode(), lane=WATCHES, deadline=deadline, wants_emptied=self._wants_emptied)
        with self._despite_outage():
            self._reply = await self._transport.send_now(request)

    @contextlib.contextmanager
    def _despite_outage(self) -> Iterator[None]:
        try:
            yield
        except NotDoneError as error:
            if not (isinstance(error, UnavailableError) or self._transport.closed.is_set()):
                raise

    async def _receive(self, until: float) -> bytes | None:
        if not (reply := self._reply) or not reply.channel.is_own():
            return None
        call, channel = reply.call, reply.channel
        if not call.answers:
            call.is_idle = not (self._held or self._needs_initial)
            await channel.wait(call, until)
        if not (call.answers or call.failure):
            return None

        if isinstance(result := channel.result_of(call), bytes):
            call.is_idle = False  # first, because another thread may be reading the channel
            call.answers.popleft()
            call.read += backlog_of(result)
            return result

        self.close()
        if call.failure is not OVERRUN and not self._transport.closed.is_set():
            self._transport.leave(channel, result)
            self._transport.report(UnavailableError("watch_ended", result.message))
        return None

    async def _read(self, until: float) -> Event | None:
        """None: the stream has closed, or no event has arrived in time."""
        while not self._ready and (body := await self._receive(until)) is not None:
            for kind, revision, last_revision, changes, ranges in events_of(body):
                if kind == INITIAL:
                    self._collect(changes)
                    continue

                self._after = revision
                if kind == PROGRESS and self._needs_initial:  # the initial keys are complete
                    self._ready.append(Event(revision, list(self._present.values()), is_initial=True))
                    self._needs_initial = False
                    self._present = {}
                else:
                    event = Emptying(revision, changes, ranges=tuple(ranges)) if ranges else Event(revision, changes)
                    self._advance(event, last_revision, is_change=kind == CHANGE)
        return self._ready.popleft() if self._ready else None

    def _advance(self, event: Event, last_revision: int, is_change: bool) -> None:
        if self._held and (is_change or event.revision >= self._write_end):
            self._ready.append(replace(self._held, is_continued=is_change and event.revision <= self._write_end))
            self._held = None

        self._write_end = max(self._write_end, last_revision)
        if is_change and event.revision < self._write_end:
            self._held = event
        elif is_change:
            self._ready.append(event)

    def _collect(self, changes: list[Change]) -> None:
        """A later page corrects the keys that have changed since an earlier one."""
        for change in changes:
            if change.value is None:
                self._present.pop(change.key, None)
            else:
                self._present[change.key] = change


class Watch(Stream):
    def __init__(self, transport: Transport, key: str | bytes, prefix: bool, after: int | None, initial: bool) -> None:
        if prefix and isinstance(prefix, str | bytes) and not key:
            warnings.warn("this watches every key: prefix is True or False, and the key is the prefix", stacklevel=3)
        query = f"{'prefix' if prefix else 'key'}={escape(key)}"
        super().__init__(transport, query, after, initial, wants_emptied=False)

    async def next(self) -> Event | None:
        """None: the client is closed."""
        while not self._transport.closed.is_set():
            if self.must_open():
                await self._open()
            elif event := await self._read(math.inf):
                return event
        return None


class Follower(Stream):
    def __init__(self, transport: Transport, prefix: str | bytes, allows_stale: bool) -> None:
        super().__init__(transport, "prefix=" + escape(prefix), after=None, initial=True, wants_emptied=True)
        self._prefix = prefix
        self._allows_stale = allows_stale  # until the first copy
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
                self._allows_stale = False
                return Snapshot(self._values, self._revision, self._collections)

            if self._allows_stale:
                with contextlib.suppress(CompactedError), self._despite_outage():
                    if not await self._begins_in_time():
                        return await self._read_stale()
            elif self.must_open():
                await self._reopen()
            else:
                await self._follow()
        return None

    async def _begins_in_time(self) -> bool:
        until = time.monotonic() + self._transport.settings.attempt_timeout
        while not self._has_news and time.monotonic() < until and not self._transport.closed.is_set():
            if self.must_open():
                await self._open(until)
            elif event := await self._read(until):
                self._apply(event)
                self._caught_up = time.monotonic()
        return self._has_news

    async def _read_stale(self) -> Snapshot:
        listing = Listing(self._transport, self._prefix, None, None, is_stale=True)
        entries: list[Entry] = []
        while page := await listing.next_page():
            entries += page

        self._allows_stale = False
        collections = {entry.key: entry.type for entry in entries if entry.type != "string"}
        return Snapshot({entry.key: entry.value for entry in entries}, listing.revision, collections, is_stale=True)

    async def _reopen(self) -> None:
        try:
            await self._open()
        except CompactedError:
            self._after = None
            self._needs_initial = True
            self._held = None
            self._write_end = 0
        self._caught_up = time.monotonic()

    async def _follow(self) -> None:
        if not (event := await self._read(0)):
            event = await self._read(math.inf)
            self._caught_up = time.monotonic()
        if event:
            self._apply(event)
            if time.monotonic() - self._caught_up > LAG_MAX:
                await self._catch_up()

    async def _catch_up(self) -> None:
        until = time.monotonic() + SKIPPING_MAX
        while event := await self._read(0):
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
