"""Reads and writes of keys. The asyncio client inherits them, and the blocking client runs them."""

import math
from collections.abc import Iterable

from . import _data as data
from ._data import Answer, Entry, Holder, If, Json, Op, TxnResult, escape
from ._errors import NotDoneError, UnknownOutcomeError
from ._transport import Request, Transport

PAGE_KEYS = 1000
DELETES_PER_TXN = 500
# How a node of 0.14.0, and a newer one before `synod finish-upgrade`, refuse to delete a prefix in one write.
BEFORE_PREFIX_DELETES = ("bad_request", "not_supported")
KEY_WRITES = ("put", "delete", "expire", "incr", "append")


class Keys:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def get(self, key: str | bytes, *, at: int | None = None) -> Entry | None:
        """Reads a key, now or as it was at the revision `at`. Returns None if it does not exist.

        It raises `NotDoneError` with the code `wrong_type` if the key holds a Redis collection.
        """
        found = await find(self._transport, key, at)
        return data.entry_of(found, found["revision"]) if found else None

    async def put(
        self, key: str | bytes, value: str | bytes, *, ttl: float | None = None, lease: str | None = None
    ) -> int:
        """Writes a key, and returns its new version. It expires after `ttl`, or with the lease whose id is `lease`."""
        return int((await self._write(Op.put(key, value, ttl=ttl, lease=lease)))["revision"])

    async def compare_and_set(
        self, key: str | bytes, value: str | bytes, *, version: int, ttl: float | None = None, lease: str | None = None
    ) -> int | None:
        """Like `put`, but only if the key has this version, where 0 means absent. Otherwise it returns None."""
        reply = await self._write(Op.put(key, value, ttl=ttl, lease=lease), If.version(key, version))
        return int(reply["revision"]) if reply["held"] else None

    async def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return (await self._answer(Op.delete(key))).found

    async def delete_prefix(self, prefix: str | bytes) -> int:
        """Atomically deletes all keys with a prefix, and returns their number. The prefix must not be empty."""
        if not data.to_bytes(prefix):
            raise NotDoneError("bad_request", "an empty prefix would delete every key")
        try:
            reply = await self._transport.send(Request("DELETE", "/v1/keys?prefix=" + escape(prefix), once=True))
        except NotDoneError as error:
            if error.code not in BEFORE_PREFIX_DELETES:
                raise
        else:
            return int(reply.json["count"])
        return await self._delete_pages(prefix)

    async def _delete_pages(self, prefix: str | bytes) -> int:
        """For a cluster of protocol version 8, where an abandoned `DELETE` could go on after a retry has returned."""
        pages = Pages(self._transport, prefix, None, is_one_revision=False)
        count = 0
        try:
            while page := await pages.next(f"keys_only&limit={DELETES_PER_TXN}"):
                if deletes := [Op.delete(data.text_of(entry, "key")) for entry in page["entries"]]:
                    count += sum(answer.found for answer in (await self.txn(then=deletes)).answers)
        except NotDoneError as error:
            if count:
                raise UnknownOutcomeError(error.code, f"only {count} keys are deleted: {error.message}") from error
            raise
        return count

    async def expire(self, key: str | bytes, ttl: float) -> bool:
        """Gives a key a TTL instead of its old TTL or lease, and returns whether the key exists."""
        return (await self._answer(Op.expire(key, ttl))).found

    async def persist(self, key: str | bytes) -> bool:
        """Removes a key's TTL or lease, and returns whether the key exists."""
        return (await self._answer(Op.persist(key))).found

    async def incr(self, key: str | bytes, by: int = 1) -> int:
        """Adds to the whole number in a key, and returns the sum. An absent key counts as 0."""
        return (await self._answer(Op.incr(key, by))).number

    async def txn(self, when: Iterable[If] = (), then: Iterable[Op] = (), otherwise: Iterable[Op] = ()) -> TxnResult:
        """Atomically runs `then` if all conditions hold, and else `otherwise`.

        If an action fails, such as an `incr` of a text, nothing is changed, and it raises `NotDoneError`.
        """
        body = {"if": [it.json for it in when], "then": [it.json for it in then], "else": [it.json for it in otherwise]}
        reply = await self._transact(body)
        return TxnResult(reply["held"], [data.answer_of(answer) for answer in reply["answers"]], reply["revision"])

    async def count(self, prefix: str | bytes = "", *, at: int | None = None) -> int:
        """Counts the keys with a prefix, now or at the revision `at`."""
        pages = Pages(self._transport, prefix, at, is_one_revision=False)
        count = 0
        while page := await pages.next("count_only"):
            count += page["count"]
        return count

    async def lock_holder(self, name: str) -> Holder | None:
        """Tells who holds a lock. Returns None if it is free."""
        found = await find(self._transport, "lock/" + name)
        return Holder(data.text_of(found, "value").rsplit(",id=", 1)[0], found["created"]) if found else None

    async def _write(self, op: Op, condition: If | None = None) -> Json:
        return await self._transact({"if": [condition.json], "then": [op.json]} if condition else {"then": [op.json]})

    async def _transact(self, body: Json) -> Json:
        reply = (await self._transport.send(Request("POST", "/v1/txn", body, once=True))).json
        raise_failed_write(body, reply)
        return reply

    async def _answer(self, op: Op) -> Answer:
        return data.answer_of((await self._write(op))["answers"][0])


def raise_failed_write(body: Json, reply: Json) -> None:
    if "index" in reply:
        kind = NotDoneError if reply["outcome"] == "not_done" else UnknownOutcomeError
        raise kind(reply["error"], reply["message"])

    # A node of 0.14.0 reports a lone failed write with status 200. Anything else promises no rollback.
    branch = "then" if reply["held"] else "else"
    for index, (action, answer) in enumerate(zip(body.get(branch, ()), reply["answers"], strict=False)):
        if answer["answer"] == "failed" and action["op"] in KEY_WRITES:
            kind = NotDoneError if len(reply["answers"]) == 1 else UnknownOutcomeError
            raise kind(answer["error"], f"{branch}[{index}] ({action['op']}) failed")


async def find(
    transport: Transport, key: str | bytes, at: int | None = None, replaces: Request | None = None
) -> Json | None:
    if not key:
        raise NotDoneError("bad_request", "a key must not be empty")
    query = "" if at is None else f"?at={data.whole_number('at', at, 0)}"
    try:
        found = (await transport.send(Request("GET", f"/v1/keys/{escape(key)}{query}", replaces=replaces))).json
    except NotDoneError as error:
        if error.code == "not_found":
            return None
        raise

    # A collection has an empty value, and a program that wrote that back would destroy it.
    if (kind := data.type_of(found)) != "string":
        raise NotDoneError("wrong_type", f"the key {key!r} holds a Redis {kind}, and not a string")
    return found


class Pages:
    """The pages of the keys with a prefix."""

    def __init__(self, transport: Transport, prefix: str | bytes, at: int | None, *, is_one_revision: bool) -> None:
        self.at = None if at is None else data.whole_number("at", at, 0)
        self._transport = transport
        self._path = "/v1/keys?prefix=" + escape(prefix)
        self._is_one_revision = is_one_revision
        self._start: str | None = ""  # None: the last page was read

    async def next(self, query: str) -> Json | None:
        if self._start is None:
            return None
        if self._start:
            query += "&start=" + escape(self._start)
        if self.at is not None:
            query += f"&at={self.at}"
        page = (await self._transport.send(Request("GET", f"{self._path}&{query}"))).json
        self._start = data.text_of(page, "next") or None
        if self._is_one_revision and self.at is None:
            self.at = page["revision"]
        return page


class Listing:
    """The position of a call of `list`."""

    def __init__(self, transport: Transport, prefix: str | bytes, limit: int | None, at: int | None) -> None:
        self._pages = Pages(transport, prefix, at, is_one_revision=True)
        self._left = math.inf if limit is None else data.whole_number("limit", limit, 1)
        self._unread: list[Json] = []  # the next entry last

    async def next(self) -> Entry | None:
        while not self._unread:
            if self._left <= 0 or not (page := await self._pages.next(f"limit={min(self._left, PAGE_KEYS)}")):
                return None
            self._unread = page["entries"][::-1]
            self._left -= len(self._unread)
        return data.entry_of(self._unread.pop(), self._pages.at or 0)

    def must_open(self) -> bool:
        return False

    def close(self) -> None:
        """A list has no connection between its pages."""
