"""Lets the gets of one iteration of the event loop share a transaction that only reads.

The first get sends it after all have begun, so each is linearizable. An outage fails them all. After any other
failure, each sends a request of its own, and so has its own error.
"""

import asyncio
import copy

from .._codec import POST, encode_json, text
from .._data import Entry, Json, field, text_of, to_bytes
from .._errors import NotDoneError, UnavailableError
from .._keys import find
from .._transport import Request, Transport

KEYS_MAX = 64
# A longer key may be too long for the node, which would refuse the whole transaction.
KEY_LENGTH_MAX = 256
# A longer value delays the other gets, and is cheaper as plain bytes than in JSON.
VALUE_BYTES_MAX = 1 << 14
UNSHARED_KEYS_MAX = 1024


class Batch:
    def __init__(self) -> None:
        self.keys: list[str | bytes] = []
        self.followers: list[asyncio.Future[None]] = []
        self.outage: UnavailableError | None = None
        self.reply: Json | None = None


class Gets:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._batch: Batch | None = None  # that still takes gets
        self._unshared: set[str | bytes] = set()  # the keys that were refused or large at their last get

    async def get(self, key: str | bytes) -> Entry | None:
        data = to_bytes(key)
        if len(data) > KEY_LENGTH_MAX or key in self._unshared:
            return await self._get_alone(key)

        if not (batch := self._batch) or len(batch.keys) == KEYS_MAX:
            batch = self._batch = Batch()
        index = len(batch.keys)
        batch.keys.append(key)
        if index:
            batch.followers.append(asyncio.get_running_loop().create_future())
            await batch.followers[-1]
        else:
            await self._lead(batch)

        if batch.outage:
            raise copy.copy(batch.outage)
        if not batch.reply or (answer := batch.reply["answers"][index])["answer"] == "failed":
            return await self._get_alone(key)
        if answer["answer"] == "not_found":
            return None
        if is_large(value := text_of(answer, "value")):
            self._exclude(key)
        return Entry(
            text(data), value, answer["version"], answer.get("ttl_ms", 0) / 1000 or None, batch.reply["revision"]
        )

    async def _lead(self, batch: Batch) -> None:
        try:
            try:
                await asyncio.sleep(0)
            finally:
                self._batch = None if self._batch is batch else self._batch
            if batch.followers:
                body = encode_json({"then": [{"op": "get", **field("key", key)} for key in batch.keys]}).encode()
                batch.reply = (await self._transport.send(Request(POST, b"/v1/txn", body=body))).json()
        except NotDoneError as error:
            batch.outage = error if isinstance(error, UnavailableError) else None
        finally:
            for follower in batch.followers:
                if not follower.done():
                    follower.set_result(None)

    async def _get_alone(self, key: str | bytes) -> Entry | None:
        try:
            found = await find(self._transport, key)
        except NotDoneError as error:
            if error.code in ("forbidden", "wrong_type"):
                self._exclude(key)
            raise
        if found and is_large(found[0].value):
            self._exclude(key)
        else:
            self._unshared.discard(key)
        return found[0] if found else None

    def _exclude(self, key: str | bytes) -> None:
        if len(self._unshared) == UNSHARED_KEYS_MAX:
            self._unshared.pop()
        self._unshared.add(key)


def is_large(value: str) -> bool:
    """A character takes 1 to 4 bytes."""
    return 4 * len(value) > VALUE_BYTES_MAX and (len(value) > VALUE_BYTES_MAX or len(to_bytes(value)) > VALUE_BYTES_MAX)
