"""Lets the gets of one iteration of the event loop share a transaction that only reads.

It is sent after all of them have begun, so each is linearizable. It has one attempt. Every get that it does not answer
then sends a request of its own, and so has its own retries and errors.
"""

import asyncio
import time

from .._data import Entry, Json, entry_of, field
from .._errors import NotDoneError, SynodError, UnavailableError
from .._keys import find
from .._transport import Request, Transport, encode_json

KEYS_MAX = 64
# A longer key may be too long for the node, which would refuse the whole transaction.
KEY_LENGTH_MAX = 256
# A larger response is dropped unread, so that no get waits for the transfer of another one's value.
RESPONSE_BYTES_MAX = 1 << 20
# A longer value may be why a response was dropped.
VALUE_BYTES_MAX = RESPONSE_BYTES_MAX // KEYS_MAX // 2
# A longer value delays the others even in a response that fits.
SHARED_VALUE_BYTES_MAX = 1 << 16
# If more keys than this cannot share, no get tries it for a while.
UNSHARED_KEYS_MAX = 1024
SUSPENSION_SECONDS = 10.0

# The event loop has only weak references to its tasks.
running: set[asyncio.Task[None]] = set()


class Batch:
    def __init__(self, transport: Transport) -> None:
        self.loop = asyncio.get_running_loop()
        self.is_open = True
        self.revision = 0
        self.refusal: str | None = None  # the code of a failure that a lone get may not have
        self._transport = transport
        self._actions: list[Json] = []
        self._answers: list[asyncio.Future[Json | None]] = []
        self._task: asyncio.Task[None] | None = None
        self.request = Request("POST", "/v1/txn", {"then": self._actions}, retries=False, bytes_max=RESPONSE_BYTES_MAX)
        self.loop.call_soon(self._start)

    def join(self, action: Json) -> asyncio.Future[Json | None]:
        """The answer to the action. None: the batch has none."""
        answer = self.loop.create_future()
        self._actions.append(action)
        self._answers.append(answer)
        self.is_open = len(self._answers) < KEYS_MAX
        return answer

    def on_cancelled(self) -> None:
        if self._task and all(answer.done() for answer in self._answers):
            self._task.cancel()

    def _start(self) -> None:
        self.is_open = False
        if len(self._answers) == 1 or all(answer.done() for answer in self._answers):
            self._dismiss()
            return
        self._task = self.loop.create_task(self._send(), name="synod")
        running.add(self._task)
        self._task.add_done_callback(self._on_done)

    async def _send(self) -> None:
        reply = (await self._transport.send(self.request)).json
        self.revision = reply["revision"]
        for answer, fields in zip(self._answers, reply["answers"], strict=True):
            if not answer.done():
                answer.set_result(fields)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        running.remove(task)
        error = None if task.cancelled() else task.exception()  # each get meets it again, if it concerns that get
        if isinstance(error, SynodError) and (error.code == "http" or not isinstance(error, UnavailableError)):
            self.refusal = error.code
        self._dismiss()

    def _dismiss(self) -> None:
        for answer in self._answers:
            if not answer.done():
                answer.set_result(None)


class Gets:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._batch: Batch | None = None
        self._unshared: set[str | bytes] = set()  # the keys that were forbidden or large at their last get
        self._suspended_until = 0.0

    async def get(self, key: str | bytes) -> Entry | None:
        action = field("key", key)
        action["op"] = "get"
        if len(key) > KEY_LENGTH_MAX or key in self._unshared or time.monotonic() < self._suspended_until:
            return await self._get_alone(key, None)
        batch = self._batch
        if not (batch and batch.is_open and batch.loop.is_running()):
            batch = self._batch = Batch(self._transport)
        try:
            answer = await batch.join(action)
        except asyncio.CancelledError:
            batch.on_cancelled()
            raise
        if answer and answer["answer"] == "found":
            answer |= action  # for its key
            if is_larger(answer, SHARED_VALUE_BYTES_MAX):
                self._exclude(key)
            return entry_of(answer, batch.revision)
        if answer and answer["answer"] == "not_found":
            return None
        return await self._get_alone(key, batch)

    async def _get_alone(self, key: str | bytes, batch: Batch | None) -> Entry | None:
        if batch and batch.refusal == "http":  # a proxy may allow only GET
            self._suspend()
        is_suspect = (batch and batch.refusal == "too_large") or key in self._unshared
        try:
            found = await find(self._transport, key, replaces=batch.request if batch else None)
        except NotDoneError as error:
            if error.code == "forbidden":
                self._exclude(key)
            raise
        if found and is_larger(found, VALUE_BYTES_MAX if is_suspect else SHARED_VALUE_BYTES_MAX):
            self._exclude(key)
        else:
            self._unshared.discard(key)
        return entry_of(found, found["revision"]) if found else None

    def _exclude(self, key: str | bytes) -> None:
        self._unshared.add(key)
        if len(self._unshared) > UNSHARED_KEYS_MAX:
            self._suspend()

    def _suspend(self) -> None:
        self._unshared.clear()
        self._suspended_until = time.monotonic() + SUSPENSION_SECONDS


def is_larger(found: Json, bytes_max: int) -> bool:
    """Whether a value takes more than this in a response, where a character takes 1 to 6 bytes."""
    text = found.get("value") or found.get("value_base64", "")
    return 6 * len(text) > bytes_max and (len(text) > bytes_max or len(encode_json(text).encode()) > bytes_max)
