"""How watches begin with the present keys, take turns to open, and leave a frozen node."""

import json
import time

from harness import Cluster, Link, failure, unhexed, wait_for
from scripted import refusal, scripted

OPENINGS_MAX = 16
# Without help from a call, a watch leaves a frozen node after so many seconds.
SILENCE_MAX = 15


def stream(*events, ends=False):
    """The response to a watch. `scripted` keeps the connection open only for HTTP/1.1."""
    lines = "".join(f"event: {name}\ndata: {json.dumps(fields)}\n\n" for name, fields in events)
    return f"HTTP/1.{0 if ends else 1} 200 OK\r\n\r\n{lines}".encode()


def page(**values):
    kinds = {key: "delete" if value is None else "put" for key, value in values.items()}
    return "initial", {"changes": [{"change": kinds[key], "key": key, "value": values[key] or ""} for key in values]}


def change(revision):
    return "change", {"revision": revision, "changes": []}


def test_initial_event_has_all_pages(start, cluster, key):
    values = {f"{key}/{number}": "x" * 1000 for number in range(2100)}
    puts = [{"op": "put", "key": name, "value": value} for name, value in values.items()]
    revision = [cluster.write(*puts[first : first + 700]) for first in range(0, len(puts), 700)][-1]

    call = start()
    at, present, is_initial = call("watch_initial", key)
    assert (at, unhexed(present), is_initial) == (revision, values, True)

    revision = cluster.write({"op": "delete", "key": f"{key}/0"})
    at, changes, is_initial = call.receive()
    assert (at, unhexed(changes), is_initial) == (revision, {f"{key}/0": None}, False)


def test_initial_event_of_an_empty_prefix(start, cluster, key):
    revision = cluster.write({"op": "put", "key": key, "value": ""})
    assert start()("watch_initial", key + "/") == [revision, {}, True]
    assert start()("watch_initial", key + "/", "", revision) == failure("not_done", "bad_request")


def test_initial_keys_come_from_one_stream(start):
    broken = stream(page(stale="1"), ends=True)
    whole = stream(page(a="1", b="1"), page(a=None, b="2"), ("progress", {"revision": 7}), ends=True)
    with scripted(broken, whole, stream(("progress", {"revision": 7}), change(8))) as (url, seen):
        call = start(url)
        at, present, _ = call("watch_initial", "k")
        assert (at, unhexed(present)) == (7, {"b": "2"})
        assert call.receive() == [8, {}, False]
    assert [it.path.partition("&")[2] for it in seen] == ["initial", "initial", "after=7"]


def test_watches_take_turns_to_open(start):
    with scripted(None) as (url, seen):
        start(url)("watch_many", "k", "1", 50)
        wait_for("the first ones have their turn", lambda: len(seen) >= OPENINGS_MAX)
        time.sleep(0.3)
        assert len(seen) == OPENINGS_MAX


def test_compacted_watches_delay_no_other(start):
    def answer(request):
        return refusal(410, "compacted") if request.path.endswith("after=1") else stream(change(3))

    with scripted(answer) as (url, seen), scripted(refusal(503, "no_leader")) as (other, _):
        call = start(f"{url},{other}", timeout_ms=55_000)
        call("watch_many", "k", "1", OPENINGS_MAX)
        wait_for("they search", lambda: len(seen) >= 2 * OPENINGS_MAX)

        began = time.monotonic()
        assert call("watch", "k", "", 2) == [3, {}]
        assert time.monotonic() - began < 30


def test_watches_leave_a_frozen_node_with_a_call(start, tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        follower = (cluster.wait_until_whole() + 1) % 3
        revision = cluster.write({"op": "put", "key": "k", "value": ""})
        call = start(cluster.urls(first=follower))
        call("watch_many", "k", str(revision - 1), 40)
        wait_for("all are open", lambda: call("seen") == 40)

        call("put", "k")
        wait_for("all have just heard from the node", lambda: call("seen") == 80)
        cluster.pause(follower)
        began = time.monotonic()
        call("put", "k")
        wait_for("all have moved", lambda: call("seen") == 120)
        assert time.monotonic() - began < SILENCE_MAX - 3


def test_watches_stay_with_a_node_that_sends_events(start, cluster, key):
    revision = cluster.write({"op": "put", "key": key, "value": ""})
    with Link(cluster) as link:
        call = start(link.urls, timeout_ms=3000)
        call("watch_many", key, str(revision - 1), 1)
        wait_for("it is open", lambda: call("seen") == 1)

        link.ignores_new_connections = True
        call.send("get", key)
        writes = 1
        while call.lines.empty():
            cluster.write({"op": "put", "key": key, "value": ""})
            writes += 1
            time.sleep(0.05)
        assert call.receive() == failure("unavailable", "timeout")
        wait_for("the first stream has all events", lambda: call("seen") == writes)


def part(revision, last=None, emptied=(), **values):
    """The event of one revision of a write that may have several."""
    fields = {"revision": revision, "changes": page(**values)[1]["changes"]}
    return "change", fields | ({"last_revision": last} if last else {}) | ({"emptied": emptied} if emptied else {})


def test_follow_shows_no_part_of_a_write(start):
    first = stream(page(a="1", b="1", c="1"), ("progress", {"revision": 1}), part(2, 4, a="2"), ends=True)
    rest = stream(("progress", {"revision": 2}), part(3, 4, b="2"), ("progress", {"revision": 4}))
    with scripted(first, rest) as (url, _):
        call = start(url)
        assert call("follow", "")[0] == 1
        assert unhexed(call.receive()[1]) == {"a": "2", "b": "2", "c": "1"}


def test_follow_drops_an_emptied_range(start):
    first = stream(page(a="1", b="1", bb="1", c="1"), ("progress", {"revision": 1}), ends=True)
    with scripted(first, stream(part(2, emptied=[{"start": "b", "end": "c"}], bb="2"))) as (url, seen):
        call = start(url)
        assert call("follow", "")[0] == 1
        assert unhexed(call.receive()[1]) == {"a": "1", "bb": "2", "c": "1"}
    assert [it.emptied for it in seen] == ["true", "true"]
