"""Many calls on one connection. Each runtime has a subclass that moves the bytes and wakes the callers."""

import itertools
import math
import os
import select
import time
from abc import ABC, abstractmethod
from binascii import crc32
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from ._codec import (
    ANSWER,
    ANSWER_HEAD,
    CALL,
    CANCEL,
    ERROR,
    FRAME_BYTES_MAX,
    HEADER,
    INITIAL,
    PING,
    frame,
    lone_progress,
    refusal,
)
from ._dial import Link
from ._errors import SynodError, UnavailableError, UnknownOutcomeError

PING_SECONDS = 1.0
# A frame up to this size crosses even a thin link in no time.
SMALL_BYTES_MAX = 1 << 13
READ_BYTES = 1 << 17
# A watch with more unread changes is cancelled, and later resumes. Its node would otherwise stop the other watches too.
UNREAD_BYTES_MAX = 1 << 20
# Changes that arrive within these seconds do not make a consumer slow.
LAG_MAX = 0.1
# A connection that has just answered is not worth a system call.
UNCHECKED_SECONDS = 0.001

PING_FRAME = frame(PING, 0, bytes(8))
ANSWER_START = HEADER.size + ANSWER_HEAD.size


class Failure(NamedTuple):
    """Why a call gets no further answer."""

    code: str
    cause: str
    was_sent: bool = True


TIMED_OUT = Failure("timeout", "timed out")
ENDED = Failure("network", "the node has closed the connection")
LEFT = Failure("network", "the client has left the node")
OVERRUN = Failure("busy", "the watch has too many unread changes")


class Call:
    __slots__ = (
        "answers",
        "behind_since",
        "failure",
        "id",
        "is_cleanup",
        "is_idle",
        "patience",
        "reached",
        "read",
        "received",
        "until",
        "waiter",
    )

    def __init__(self, patience: float = math.inf, is_cleanup: bool = False) -> None:
        self.patience = patience
        """Finite for a watch or wait, which fails if the node leaves a PING unanswered for so long."""
        self.is_cleanup = is_cleanup
        """Closing the client does not end the call."""
        self.id = 0
        self.answers: deque[tuple[int, int, bytes]] = deque()
        """Each has its status, log time and body."""
        self.failure: Failure | None = None
        # The bytes of a watch's changes. Each counter has one writer, so threads need no mutex.
        self.received = 0
        self.read = 0
        self.behind_since = 0.0
        self.is_idle = False
        """A watch's consumer has dealt with all that it has read, and waits for nothing but a change."""
        self.reached = 0
        """The revision of the last progress that has arrived while the watch was idle."""
        # These two belong to `Channel.wait`.
        self.waiter: Any = None
        self.until = math.inf


def backlog_of(events: bytes) -> int:
    """Initial keys do not count, or a large mirror might never start."""
    return 0 if events and events[0] == INITIAL else len(events)


class Channel(ABC):
    def __init__(self, link: Link, node: int) -> None:
        self.node = node
        self.failure: Failure | None = None
        self.closes_when_idle = False
        self.heard = time.monotonic()
        """When a byte last arrived."""
        self.answered = 0.0
        """When an answer last arrived."""
        self.advanced = 0.0
        """When a part of a long frame last arrived. The answers behind that frame are not late."""
        self.unanswered_since: float | None = None
        """When the first call since the last answer began, not counting watches and waits."""
        self._link = link
        self._pid = os.getpid()
        self._calls: dict[int, Call] = {}
        self._ids = itertools.count(1)
        self._parts: list[bytes] = []  # of an incomplete frame
        self._missing = 0  # the bytes until that frame or its header is complete
        self._is_part_long = False
        self._sent = self.heard
        self._gives_up_at = math.inf  # unless a byte arrives

    @abstractmethod
    async def wait(self, call: Call, until: float) -> None:
        """Returns when the call has an answer or a failure, or at `until`. If that has passed, it only reads once."""

    @abstractmethod
    def unsent_bytes(self) -> int: ...

    @abstractmethod
    def _write(self, data: bytes) -> None:
        """Sends a frame without waiting for the node."""

    @abstractmethod
    def _wake(self, call: Call) -> None: ...

    @abstractmethod
    def _disconnect(self) -> None: ...

    def is_usable(self) -> bool:
        """A write on an idle connection that the node has closed would have an unknown outcome for no reason."""
        if self.failure:
            return False
        if self._calls or time.monotonic() - self.heard < UNCHECKED_SECONDS:
            return True
        if is_ready(self._link.socket.fileno(), 0, has_ended=True):
            self.fail(ENDED)
        return not self.failure

    def start(self, call: Call, body: bytes) -> None:
        """The caller must also call `end`."""
        call.id = next(self._ids)
        self._calls[call.id] = call
        if self.failure:
            call.failure = self.failure._replace(was_sent=False)
            return

        self._sent = time.monotonic()
        if self.unanswered_since is None and call.patience == math.inf:
            self.unanswered_since = self._sent
        self._write(frame(CALL, call.id, body))

    def end(self, call: Call) -> None:
        """Forgets a call, and cancels it if it is a watch or wait. In a forked child, the call is the parent's."""
        if self._calls.pop(call.id, None) and call.patience < math.inf and not self.failure and self.is_own():
            self._write(frame(CANCEL, call.id, b""))
        if self.closes_when_idle:
            self.close_if_idle()

    def result_of(self, call: Call) -> bytes | SynodError:
        """The body of a call's next answer, or the reason why it has none."""
        if call.answers:
            status, _, body = call.answers[0]
            return body if status < 300 else refusal(self._link.authority, status, body)
        code, cause, was_sent = call.failure or TIMED_OUT
        return (UnknownOutcomeError if was_sent else UnavailableError)(code, f"{self._link.authority}: {cause}")

    def is_own(self) -> bool:
        return self._pid == os.getpid()

    def close_if_idle(self) -> None:
        if not self._calls and self.is_own():
            self.fail(LEFT)

    def evict(self, is_affected: Callable[[Call], bool]) -> None:
        for call in filter(is_affected, list(self._calls.values())):
            self._abort(call, LEFT)

    def fail(self, failure: Failure) -> None:
        """Closes the connection. Answers that have arrived can still be read."""
        if self.failure:
            return
        self.failure = failure
        self._disconnect()
        for call in list(self._calls.values()):
            call.failure = failure
            self._wake(call)

    def _abort(self, call: Call, failure: Failure) -> None:
        call.failure = failure
        self.end(call)
        self._wake(call)

    def _check_due(self) -> float:
        return min(self._sent + PING_SECONDS, self._gives_up_at)

    def _check_node(self) -> None:
        """Sends a PING, or gives up on a silent node, if that is due."""
        now = time.monotonic()
        if now >= self._gives_up_at:
            self.fail(TIMED_OUT)
        elif now >= self._sent + PING_SECONDS:
            patience = min((call.patience for call in list(self._calls.values())), default=math.inf)
            self._gives_up_at = min(self._gives_up_at, now + patience)
            self._sent = now
            self._write(PING_FRAME)

    def _on_bytes(self, data: bytes) -> None:
        self.heard = time.monotonic()
        self._gives_up_at = math.inf
        if self._link.tls:
            data = self._link.tls.decrypt(data)

        if self._parts:
            self._parts.append(data)
            self._missing -= len(data)
            if self._is_part_long:
                self.advanced = self.heard
            if self._missing > 0:
                return
            data = b"".join(self._parts)
            self._parts.clear()

        start = 0
        while start < len(data):
            end = start + HEADER.size
            if end <= len(data):
                length, checksum, kind, flags, request_id = HEADER.unpack_from(data, start)
                if not 12 <= length <= FRAME_BYTES_MAX:
                    raise ConnectionError("the node has sent an invalid frame")
                end = start + 8 + length
            if end > len(data):
                self._parts.append(data[start:])
                self._missing = end - len(data)
                self._is_part_long = end - start > SMALL_BYTES_MAX
                return

            head = data[start : min(start + ANSWER_START, end)]
            body = data[start + ANSWER_START : end]
            if crc32(body, crc32(head[:4] + head[8:])) != checksum or (kind == ANSWER and len(head) < ANSWER_START):
                raise ConnectionError("the node has sent an invalid frame")
            if kind == ANSWER:
                self._on_answer(request_id, flags & 1, head, body)
            elif kind == ERROR:
                raise ConnectionError(f"the node has refused a frame: {data[start + HEADER.size : end][:300]!r}")
            start = end

    def _on_answer(self, request_id: int, has_more: int, head: bytes, body: bytes) -> None:
        self.answered = self.heard
        self.unanswered_since = None
        if not (call := self._calls.get(request_id)):
            return

        if not has_more:
            self._calls.pop(request_id, None)
        elif not call.answers and call.is_idle and (reached := lone_progress(body)):
            # In a busy cluster, every watch gets progress. Waking thousands of threads for it would delay the changes.
            call.reached = reached
            return
        else:
            if not call.answers:
                call.behind_since = self.heard
            elif call.received - call.read > UNREAD_BYTES_MAX and self.heard - call.behind_since > LAG_MAX:
                return self._abort(call, OVERRUN)
            call.received += backlog_of(body)

        status, log_time = ANSWER_HEAD.unpack_from(head, HEADER.size)
        call.answers.append((status, log_time, body))
        self._wake(call)


def is_ready(
    descriptor: int, timeout: float, reads: bool = True, writes: bool = False, has_ended: bool = False
) -> bool:
    """Waits until a socket can be read or written. With `has_ended`, mere data does not count where Linux can tell."""
    if descriptor < 0:
        return True
    if not hasattr(select, "poll"):  # on Windows, or under eventlet
        return any(select.select([descriptor] * reads, [descriptor] * writes, [], timeout))

    input_events = getattr(select, "POLLRDHUP", select.POLLIN) if has_ended else select.POLLIN
    poll = select.poll()
    poll.register(descriptor, input_events * reads | select.POLLOUT * writes)
    return bool(poll.poll(timeout * 1000))
