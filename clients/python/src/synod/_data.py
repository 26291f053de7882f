"""The parts of requests and results, and their JSON."""

import base64
import dataclasses
import math
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import quote_from_bytes

Json = dict[str, Any]


def to_bytes(text: str | bytes) -> bytes:
    """The exact bytes of a key or value that was read, even if they are not UTF-8."""
    if isinstance(text, str):
        return text.encode("utf-8", "surrogateescape")
    if isinstance(text, bytes):
        return text
    raise TypeError(f"keys and values are str or bytes, not {type(text).__name__}")


def escape(text: str | bytes) -> str:
    return quote_from_bytes(to_bytes(text), b"")


def field(name: str, text: str | bytes) -> Json:
    if type(text) is str and text.isascii():
        return {name: text}
    data = text if type(text) is bytes else to_bytes(text)
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {name + "_base64": base64.b64encode(data).decode()}


def text_of(fields: Json, name: str) -> str:
    text: str | None = fields.get(name)
    if text is None:
        return base64.b64decode(fields.get(name + "_base64", "")).decode("utf-8", "surrogateescape")
    return text


def milliseconds(ttl: float) -> int:
    if not 0 < ttl < math.inf:
        raise ValueError(f"a TTL is a positive number of seconds, not {ttl}")
    return math.ceil(ttl * 1000)


def whole_number(name: str, number: int, least: int) -> int:
    if isinstance(number, bool) or not isinstance(number, int) or number < least:
        raise ValueError(f"{name} is a whole number of at least {least}, not {number!r}")
    return number


@dataclass(frozen=True)
class If:
    """A condition of a transaction."""

    json: Json

    @staticmethod
    def exists(key: str | bytes) -> If:
        return If({**field("key", key), "exists": True})

    @staticmethod
    def absent(key: str | bytes) -> If:
        return If({**field("key", key), "exists": False})

    @staticmethod
    def value(key: str | bytes, value: str | bytes) -> If:
        return If({**field("key", key), **field("value", value)})

    @staticmethod
    def version(key: str | bytes, version: int) -> If:
        """Version 0 means that the key is absent."""
        return If({**field("key", key), "version": version})

    @staticmethod
    def number(key: str | bytes, comparison: Literal["<", "<=", "==", "!=", ">=", ">"], number: int) -> If:
        """An absent key counts as 0."""
        return If({**field("key", key), "number": {comparison: number}})


@dataclass(frozen=True)
class Op:
    """An action of a transaction."""

    json: Json

    @staticmethod
    def get(key: str | bytes) -> Op:
        return Op({"op": "get", **field("key", key)})

    @staticmethod
    def put(key: str | bytes, value: str | bytes, *, ttl: float | None = None, lease: str | None = None) -> Op:
        """The key expires after `ttl` seconds, or with the lease whose id is `lease`, or else never."""
        json = {"op": "put", **field("key", key), **field("value", value)}
        if ttl is not None:
            json["ttl_ms"] = milliseconds(ttl)
        if lease is not None:
            json |= field("lease", lease)
        return Op(json)

    @staticmethod
    def delete(key: str | bytes) -> Op:
        return Op({"op": "delete", **field("key", key)})

    @staticmethod
    def expire(key: str | bytes, ttl: float) -> Op:
        """The key expires after `ttl` seconds, instead of with its old TTL or lease."""
        return Op({"op": "expire", **field("key", key), "ttl_ms": milliseconds(ttl)})

    @staticmethod
    def persist(key: str | bytes) -> Op:
        """Removes the key's TTL or lease."""
        return Op({"op": "expire", **field("key", key)})

    @staticmethod
    def incr(key: str | bytes, by: int = 1) -> Op:
        return Op({"op": "incr", **field("key", key), "by": by})

    @staticmethod
    def append(key: str | bytes, value: str | bytes) -> Op:
        return Op({"op": "append", **field("key", key), **field("value", value)})


@dataclass(frozen=True, init=False)
class Entry:
    """A key that was read."""

    key: str
    value: str
    """Empty if `list` has found a Redis collection, whose elements this library cannot read."""
    version: int
    """The revision of the key's last change."""
    ttl: float | None
    """The remaining seconds. None: the key does not expire."""
    revision: int
    """The store's revision at the read. A watch after it reports every later change."""
    type: str = "string"
    """`string`, or a Redis collection's type: `hash`, `list`, `set`, `zset` or `stream`. Empty with `keys_only`."""

    def __init__(
        self, key: str, value: str, version: int, ttl: float | None, revision: int, type: str = "string"
    ) -> None:
        # The generated method of a frozen class would take most of the time of a long list.
        fields = self.__dict__
        fields["key"] = key
        fields["value"] = value
        fields["version"] = version
        fields["ttl"] = ttl
        fields["revision"] = revision
        fields["type"] = type


@dataclass(frozen=True)
class Holder:
    """Who has a lock."""

    name: str
    """What was passed as `holder`."""
    token: int


@dataclass(frozen=True)
class Answer:
    """The result of one action of a transaction."""

    found: bool
    """False if `get`, `delete`, `expire` or `persist` has found no key, or if the action has failed."""
    value: str
    version: int
    number: int
    """The sum after `incr`, or the length after `append`."""
    error: str | None
    """Why a `get` has failed, such as `too_large`. The other actions have still run."""


@dataclass(frozen=True)
class TxnResult:
    held: bool
    """Whether all conditions held, so that `then` has run instead of `otherwise`."""
    answers: list[Answer]
    revision: int


@dataclass(frozen=True)
class Change:
    key: str
    value: str | None
    """None: the key was deleted, or has expired. Empty for a Redis collection."""
    type: str | None = dataclasses.field(default=None, compare=False)
    """As in `Entry`, or None if the key is gone. It is not compared, so a change equals `Change(key, value)`."""


@dataclass(frozen=True)
class Event:
    """All watched changes of one revision."""

    revision: int
    changes: list[Change]
    is_initial: bool = False
    """This is the first event of a watch with `initial`. It has one change for each key that exists at `revision`."""
    is_continued: bool = False
    """The next event belongs to the same write. Only a very large Redis write has several revisions."""


class Snapshot(dict[str, str]):
    """The keys with a prefix and their values, as they were at `revision`."""

    def __init__(
        self, values: dict[str, str], revision: int, collections: dict[str, str] | None = None, is_stale: bool = False
    ) -> None:
        super().__init__(values)
        self.revision = revision
        self.collections = dict(collections or {})
        """The type of each key that holds a Redis collection. The value of such a key is empty."""
        self.is_stale = is_stale
        """No majority has confirmed this copy, so it may be old. Only `follow` with `stale` yields one."""


def answer_of(json: Json) -> Answer:
    found = json["answer"] not in ("not_found", "failed")
    number = json.get("number") or json.get("length", 0)
    return Answer(found, text_of(json, "value"), json.get("version", 0), number, json.get("error"))
