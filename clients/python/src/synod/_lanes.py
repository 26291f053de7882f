"""A client's channels. A long frame delays those behind it, so each kind of call has a *lane* with its own channel."""

import copy
import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ._census import Census
from ._channel import LEFT, TIMED_OUT, Channel
from ._dial import Link, dial
from ._errors import NotDoneError, SynodError, UnavailableError
from ._runtime import Flag, Job, Runtime
from ._settings import Settings

CALLS, LARGE_CALLS, WATCHES, LOCKS = LANES = range(4)
CENSUS = (-1, -1)

type Place = tuple[int, int]
"""A lane and a node."""


@dataclass
class Dial:
    """Callers share it. It runs in the background, so it survives their cancellation."""

    done: Flag
    channel: Channel | None = None
    errors: dict[int, SynodError] = field(default_factory=dict)


class Lanes:
    def __init__(self, settings: Settings, runtime: Runtime, node: int) -> None:
        self.nodes = [node for _ in LANES]
        """Where the calls of each lane begin."""
        self.log_clock = 0.0
        """The cluster's log time minus the monotonic clock, in ms."""
        self._settings = settings
        self._runtime = runtime
        self._mutex = threading.RLock()
        self._places: dict[Place, Channel] = {}
        self._channels: set[Channel] = set()  # also those that only finish their calls
        self._dials: dict[Place, Dial] = {}
        self._is_closed = False

    def find(self, lane: int, node: int) -> Channel | None:
        channel = self._places.get((lane, node))
        return channel if channel and channel.is_usable() else None

    async def open(self, lane: int, node: int, patience: float, deadline: float) -> Channel | SynodError:
        """After a census, the channel may lead to another node."""
        if len(self._settings.nodes) > 1 and not self._settings.cluster:
            census = self._share(CENSUS, lambda it: self._take_census(it, lane, patience))
            await census.done.wait(min(patience, deadline - time.monotonic()))
            if not self._settings.cluster:
                return self._error_of(census, node)
            node = self.nodes[lane]

        with self._mutex:
            if channel := self.find(lane, node):
                return channel
            shared = self._share((lane, node), lambda it: self._dial(it, lane, node, patience))
        await shared.done.wait(min(patience, deadline - time.monotonic()))
        return shared.channel or self._error_of(shared, node)

    def note_log_time(self, log_time: int) -> None:
        self.log_clock = log_time - time.monotonic() * 1000

    def stay(self, lane: int, node: int) -> None:
        """Makes the lane's later calls begin at a node that has served one."""
        if self.nodes[lane] != node:
            self.nodes[lane] = node
            self._close_spare_channels()

    def leave(self, channel: Channel, has_timed_out: bool) -> None:
        """Retires a channel. Its watches and waits move at once, and it closes when its other calls have ended."""
        with self._mutex:
            if has_timed_out:
                self._close_if_frozen(channel.node)
            places = [place for place, placed in self._places.items() if placed is channel]
            for place in places:
                del self._places[place]

            if places:
                self._move_on(channel.node, [lane for lane, _ in places])
                channel.evict(lambda call: call.patience < math.inf)

    def interrupt(self) -> None:
        """Ends all calls but releases, and all waits for a channel."""
        with self._mutex:
            for channel in list(self._channels):
                channel.evict(lambda call: not call.is_cleanup)
            while self._dials:
                self._dials.popitem()[1].done.set()

    def close(self) -> None:
        """From now on, each channel closes when its calls have ended."""
        self._is_closed = True
        self._close_spare_channels()

    def _share(self, place: Place, work: Callable[[Dial], Job]) -> Dial:
        async def run(shared: Dial) -> None:
            try:
                await work(shared)
            finally:
                with self._mutex:
                    if self._dials.get(place) is shared:
                        del self._dials[place]
                shared.done.set()

        with self._mutex:
            if not (shared := self._dials.get(place)):
                shared = self._dials[place] = Dial(self._runtime.flag())
                try:
                    self._runtime.spawn(run(shared))
                except BaseException:
                    self._dials.pop(place, None)
                    raise
            return shared

    def _error_of(self, shared: Dial, node: int) -> SynodError:
        timeout = UnavailableError("timeout", f"{self._settings.nodes[node].authority}: timed out")
        return copy.copy(shared.errors.get(node, timeout))  # each caller raises its own

    async def _take_census(self, shared: Dial, lane: int, patience: float) -> None:
        # Another thread's census may have ended just before this one began.
        census = Census(self._settings, self._runtime, shared.errors)
        if not self._settings.cluster and (links := await census.take(patience)):
            # Calls are cheapest at the leader, and watches would only burden it.
            leader = next((node for node, link in links.items() if link.leads), min(links))
            self.nodes = [min(links) if other == WATCHES else leader for other in LANES]
            await self._adopt(shared, lane, self.nodes[lane], links[self.nodes[lane]])

    async def _dial(self, shared: Dial, lane: int, node: int, patience: float) -> None:
        result = await self._runtime.offload(lambda: dial(self._settings, self._settings.nodes[node], patience))
        if isinstance(result, Link):
            await self._adopt(shared, lane, node, result)
        else:
            shared.errors[node] = result
            if isinstance(result, UnavailableError) and result.code != "timeout" and lane != LARGE_CALLS:
                self._borrow(shared, lane, node)
        if not shared.channel:
            self._move_on(node, [lane])

    def _borrow(self, shared: Dial, lane: int, node: int) -> None:
        """A node that accepts no more connections still serves those that it has. Large calls never share one."""
        with self._mutex:
            if channel := next(filter(None, (self.find(other, node) for other in (CALLS, WATCHES, LOCKS))), None):
                shared.channel = self._places[lane, node] = channel

    async def _adopt(self, shared: Dial, lane: int, node: int, link: Link) -> None:
        channel = await self._runtime.channel(link, node)
        with self._mutex:
            if shared.done.is_set():  # the client was closed meanwhile
                return channel.fail(LEFT)
            bound = self._settings.cluster = self._settings.cluster or link.cluster
            if link.cluster != bound:
                message = f"{link.authority}: the node belongs to cluster {link.cluster}, but this client uses {bound}"
                shared.errors[node] = NotDoneError("wrong_cluster", message)
                return channel.fail(LEFT)

            self.note_log_time(link.log_time)
            shared.channel = self._places[lane, node] = channel
            self._close_spare_channels()
            channel.closes_when_idle = self._is_closed or node != self.nodes[lane]
            self._channels.add(channel)

    def _move_on(self, node: int, lanes: list[int]) -> None:
        """Lanes without a channel to that node go along, so that they do not find out again that it has failed."""
        with self._mutex:
            for lane in LANES:
                channel = self._places.get((lane, node))
                if self.nodes[lane] == node and (lane in lanes or not channel or channel.failure):
                    self.nodes[lane] = (node + 1) % len(self._settings.nodes)
            self._close_spare_channels()

    def _close_if_frozen(self, node: int) -> None:
        channels = [channel for channel in self._channels if channel.node == node]
        if all(time.monotonic() - channel.heard >= self._settings.attempt_timeout for channel in channels):
            for channel in channels:
                channel.fail(TIMED_OUT)

    def _close_spare_channels(self) -> None:
        with self._mutex:
            current = [] if self._is_closed else [self._places.get(place) for place in enumerate(self.nodes)]
            for channel in list(self._channels):
                channel.closes_when_idle = channel not in current
                if channel.closes_when_idle:
                    channel.close_if_idle()
                if channel.failure:
                    self._channels.discard(channel)
