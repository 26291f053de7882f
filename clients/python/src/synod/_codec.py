"""The bytes of a channel, without I/O. `docs/reference/channel.md` specifies them."""

import json
import re
from binascii import crc32
from collections.abc import Iterator
from struct import Struct

from ._data import Change, Entry
from ._errors import CompactedError, NotDoneError, SynodError, UnavailableError, UnknownOutcomeError

PING, PONG, ERROR, CALL, ANSWER, CANCEL = 0x02, 0x03, 0x04, 0x32, 0x33, 0x34
GET, PUT, POST, DELETE = 1, 2, 3, 4
# The flags of a call.
NAMED, SETTLE, EMPTIED = 1, 2, 4
# The kinds of events.
INITIAL, CHANGE, PROGRESS = 1, 2, 3

FRAME_BYTES_MAX = 68 << 20
HEADER = Struct(">IIBB2xQ")
CALL_HEAD = Struct(">BBHH")
NAME = Struct(">16sQQ")
ANSWER_HEAD = Struct(">HQ")
ITEM = Struct(">4Q")
PAGE = Struct(">QIH")
PAGE_RECORD = Struct(">BHIQQ")
NAME_RECORD = Struct(">H")
EVENT = Struct(">BQQI")
EVENT_RECORD = Struct(">BHI")
CHECKED_HEADER = Struct(">IB3xQ")

TYPES = ("", "string", "hash", "list", "set", "zset", "stream")
DELETED, EMPTIED_RANGE = 0, 7
# The beginning of a response in plain text.
EXPLANATION = re.compile(rb"\w[ -~]{0,300}")

type Range = tuple[bytes, bytes]
"""The first key, and the key after the last one. An empty end is no bound."""

encode_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def frame(kind: int, request_id: int, body: bytes) -> bytes:
    header = CHECKED_HEADER.pack(12 + len(body), kind, request_id)
    return b"".join((header[:4], crc32(body, crc32(header)).to_bytes(4), header[4:], body))


def text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def item_of(key: bytes, body: bytes) -> tuple[Entry, int]:
    """The answer to a get, and the revision at which its key was created."""
    revision, version, created, ttl = ITEM.unpack_from(body)
    return Entry(text(key), text(body[ITEM.size :]), version, ttl / 1000 or None, revision), created


def page_of(body: bytes, keys_only: bool) -> tuple[list[Entry], int, bytes]:
    """The entries of a page, its revision, and the start of the next page."""
    revision, count, length = PAGE.unpack_from(body)
    first = PAGE.size + length
    layout = NAME_RECORD if keys_only else PAGE_RECORD
    end = first + count * layout.size
    records: Iterator[tuple[int, ...]] = layout.iter_unpack(body[first:end])
    if keys_only:
        records = ((0, key_length, 0, 0, 0) for (key_length,) in records)

    entries = []
    for kind, key_length, value_length, version, ttl in records:
        middle = end + key_length
        key = body[end:middle].decode("utf-8", "surrogateescape")
        end = middle + value_length
        value = body[middle:end].decode("utf-8", "surrogateescape")
        entries.append(Entry(key, value, version, ttl / 1000 if ttl else None, revision, TYPES[kind]))
    return entries, revision, body[PAGE.size : first]


def events_of(body: bytes) -> Iterator[tuple[int, int, int, list[Change], list[Range]]]:
    """Each event's kind, revision, last revision of its write, changes, and emptied ranges."""
    end = 0
    while end < len(body):
        kind, revision, last_revision, count = EVENT.unpack_from(body, end)
        first = end + EVENT.size
        end = first + count * EVENT_RECORD.size

        changes = []
        ranges = []
        for record, key_length, value_length in EVENT_RECORD.iter_unpack(body[first:end]):
            key = body[end : end + key_length]
            end += key_length + value_length
            value = body[end - value_length : end]
            if record == EMPTIED_RANGE:
                ranges.append((key, value))
            elif record == DELETED:
                changes.append(Change(text(key), None))
            else:
                changes.append(Change(text(key), text(value), TYPES[record]))
        yield kind, revision, last_revision, changes, ranges


def lone_progress(body: bytes) -> int:
    """The revision that a watch has reached, if its answer says nothing else. Otherwise 0."""
    return EVENT.unpack(body)[1] if len(body) == EVENT.size and body[0] == PROGRESS else 0


def refusal(host: str, status: int, body: bytes) -> SynodError:
    try:
        fields = json.loads(body)
        code, message, is_not_done = fields["error"], fields["message"], fields["outcome"] == "not_done"
    except ValueError, KeyError, TypeError:  # the response comes from a proxy, or from another port of the node
        code, message, is_not_done = "http", f"status {status}", status < 500
        if explanation := EXPLANATION.match(body):
            message += ": " + explanation[0].decode()

    kind: type[SynodError] = NotDoneError
    if not is_not_done:
        kind = UnknownOutcomeError
    elif status in (408, 429, 503):
        kind = UnavailableError
    elif code == "compacted":
        kind = CompactedError
    return kind(code, f"{host}: {message}")
