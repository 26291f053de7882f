"""Reads and writes of keys. The asyncio client inherits them, and the blocking client runs them."""

import math
from collections.abc import Iterable

from . import _data as data
from ._base import BaseClient
from ._codec import DELETE, GET, POST, PUT, encode_json, item_of, page_of
from ._data import Answer, Entry, Holder, If, Json, Op, TxnResult, escape, to_bytes
from ._errors import NotDoneError
from ._transport import Request, Transport

KEYS = b"/v1/keys/"
# The first page of a list is short, because many loops end early.
FIRST_PAGE_KEYS = 1000
PAGE_KEYS = 10_000


class Keys(BaseClient):
    async def get(self, key: str | bytes, *, at: int | None = None, stale: bool = False) -> Entry | None:
        """Reads a key, now or as it was at the revision `at`. Returns None if it does not exist.

        With `stale`, a node answers from its own copy. That works without a majority, but the result may be old.
        It raises `NotDoneError` with the code `wrong_type` if the key holds a Redis collection.
        """
        found = await find(self._transport, key, at, stale)
        return found[0] if found else None

    async def put(
        self, key: str | bytes, value: str | bytes, *, ttl: float | None = None, lease: str | None = None
    ) -> int:
        """Writes a key, and returns its new version. It expires after `ttl`, or with the lease whose id is `lease`."""
        path = KEYS if ttl is None and lease is None else path_of_put(ttl, lease, None)
        reply = await self._transport.send(Request(PUT, path, to_bytes(key), to_bytes(value), True))
        return int.from_bytes(reply.body)

    async def compare_and_set(
        self, key: str | bytes, value: str | bytes, *, version: int, ttl: float | None = None, lease: str | None = None
    ) -> int | None:
        """Like `put`, but only if the key has this version, where 0 means absent. Otherwise it returns None."""
        request = Request(PUT, path_of_put(ttl, lease, str(version)), to_bytes(key), to_bytes(value), once=True)
        body = await answer_unless(self._transport, request, "precondition_failed")
        return None if body is None else int.from_bytes(body)

    async def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        request = Request(DELETE, KEYS, to_bytes(key), once=True)
        return await answer_unless(self._transport, request, "not_found") is not None

    async def delete_prefix(self, prefix: str | bytes) -> int:
        """Atomically deletes all keys with a prefix, and returns their number. The prefix must not be empty."""
        if not to_bytes(prefix):
            raise NotDoneError("bad_request", "an empty prefix would delete every key")
        reply = await self._transport.send(Request(DELETE, path_of_prefix(prefix).encode(), once=True))
        return int(reply.json()["count"])

    async def expire(self, key: str | bytes, ttl: float) -> bool:
        """Gives a key a TTL instead of its old TTL or lease, and returns whether the key exists."""
        return (await act(self._transport, Op.expire(key, ttl))).found

    async def persist(self, key: str | bytes) -> bool:
        """Removes a key's TTL or lease, and returns whether the key exists."""
        return (await act(self._transport, Op.persist(key))).found

    async def incr(self, key: str | bytes, by: int = 1) -> int:
        """Adds to the whole number in a key, and returns the sum. An absent key counts as 0."""
        return (await act(self._transport, Op.incr(key, by))).number

    async def txn(self, when: Iterable[If] = (), then: Iterable[Op] = (), otherwise: Iterable[Op] = ()) -> TxnResult:
        """Atomically runs `then` if all conditions hold, and else `otherwise`.

        If an action fails, such as an `incr` of a text, nothing is changed, and it raises `NotDoneError`.
        """
        body = {"if": [it.json for it in when], "then": [it.json for it in then], "else": [it.json for it in otherwise]}
        reply = await transact(self._transport, body)
        return TxnResult(reply["held"], [data.answer_of(answer) for answer in reply["answers"]], reply["revision"])

    async def count(self, prefix: str | bytes = "", *, at: int | None = None) -> int:
        """Counts the keys with a prefix, now or at the revision `at`."""
        path = path_of_prefix(prefix, "count_only", *read_options(at, False))
        start = ""
        count = 0
        while True:
            page = (await self._transport.send(Request(GET, (path + start).encode()))).json()
            count += int(page["count"])
            if not (following := data.text_of(page, "next")):
                return count
            start = "&start=" + escape(following)

    async def lock_holder(self, name: str) -> Holder | None:
        """Tells who holds a lock. Returns None if it is free."""
        found = await find(self._transport, "lock/" + name)
        return Holder(found[0].value.rsplit(",id=", 1)[0], found[1]) if found else None


async def transact(transport: Transport, body: Json) -> Json:
    return (await transport.send(Request(POST, b"/v1/txn", body=encode_json(body).encode(), once=True))).json()


async def act(transport: Transport, op: Op) -> Answer:
    return data.answer_of((await transact(transport, {"then": [op.json]}))["answers"][0])


def path_of_put(ttl: float | None, lease: str | None, version: str | None) -> bytes:
    options = {"ttl_ms": None if ttl is None else str(data.milliseconds(ttl)), "lease": lease, "if_version": version}
    query = "&".join(f"{name}={escape(value)}" for name, value in options.items() if value is not None)
    return KEYS + b"?" + query.encode()


def path_of_prefix(prefix: str | bytes, *options: str) -> str:
    return "&".join(["/v1/keys?prefix=" + escape(prefix), *options])


def read_options(at: int | None, is_stale: bool) -> list[str]:
    options = [] if at is None else [f"at={data.whole_number('at', at, 0)}"]
    return [*options, "stale"] if is_stale else options


async def answer_unless(transport: Transport, request: Request, code: str) -> bytes | None:
    """None: the answer is the error with this code."""
    try:
        return (await transport.send(request)).body
    except NotDoneError as error:
        if error.code != code:
            raise
        return None


async def find(
    transport: Transport, key: str | bytes, at: int | None = None, is_stale: bool = False
) -> tuple[Entry, int] | None:
    """A key's entry, and the revision at which the key was created."""
    if not key:
        raise NotDoneError("bad_request", "a key must not be empty")
    path = KEYS if at is None and not is_stale else KEYS + b"?" + "&".join(read_options(at, is_stale)).encode()
    request = Request(GET, path, to_bytes(key))
    body = await answer_unless(transport, request, "not_found")
    return None if body is None else item_of(request.subject, body)


class Listing:
    """The position of a call of `list`."""

    def __init__(
        self,
        transport: Transport,
        prefix: str | bytes,
        limit: int | None,
        at: int | None,
        keys_only: bool = False,
        is_stale: bool = False,
    ) -> None:
        self.unread: list[Entry] = []
        """The rest of the page that `next` has read, with the next entry last."""
        self.revision = 0
        self._transport = transport
        self._path = path_of_prefix(prefix, *read_options(at, is_stale), *(["keys_only"] if keys_only else []))
        self._keys_only = keys_only
        self._pins_revision = at is None
        self._left = math.inf if limit is None else data.whole_number("limit", limit, 1)
        self._start: bytes | None = b""  # None: the last page was read

    async def next_page(self) -> list[Entry]:
        """It is empty only at the end."""
        entries: list[Entry] = []
        while not entries and self._start is not None and self._left > 0:
            path = f"{self._path}&limit={min(self._left, PAGE_KEYS if self._start else FIRST_PAGE_KEYS)}"
            if self._start:
                path += "&start=" + escape(self._start) + (f"&at={self.revision}" if self._pins_revision else "")

            reply = await self._transport.send(Request(GET, path.encode()))
            entries, self.revision, following = page_of(reply.body, self._keys_only)
            self._start = following or None
            self._left -= len(entries)
        return entries

    async def next(self) -> Entry | None:
        if not self.unread:
            self.unread += reversed(await self.next_page())
        return self.unread.pop() if self.unread else None

    def must_open(self) -> bool:
        return False

    def close(self) -> None:
        self.unread.clear()
