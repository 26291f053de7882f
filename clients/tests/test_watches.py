"""How watches begin with the present keys, bear a slow consumer, and leave a frozen node."""

import time

from harness import Cluster, FarLink, Link, failure, unhexed, wait_for
from scripted import CLUSTER, FROZEN, LOST, event, refusal, scripted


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
    broken = [event("initial", stale="1"), LOST]
    whole = [event("initial", a="1", b="1"), event("initial", a=None, b="2"), event("progress", 7), LOST]
    with scripted(broken, whole, [event("progress", 7), event("change", 8)]) as (url, seen):
        call = start(url)
        at, present, _ = call("watch_initial", "k")
        assert (at, unhexed(present)) == (7, {"b": "2"})
        assert call.receive() == [8, {}, False]
    assert [it.path.partition("&")[2] for it in seen] == ["initial", "initial", "after=7"]


def test_watches_open_together(start):
    with scripted(None) as (url, seen):
        start(url)("watch_many", "k", "1", 50)
        wait_for("all are sent", lambda: len(seen) == 50)
        assert len(seen.upgrades) == 1


def test_slow_watch_stops_no_other(start, cluster, key):
    revision = cluster.write({"op": "put", "key": key, "value": ""})
    with FarLink(cluster, round_trip=0, bits_per_second=1e10) as link:
        call = start(link.urls)
        call("stalled_watch", key + "/", "", revision)
        call("watch_many", key, str(revision), 1)
        writes = 40
        for number in range(1, writes + 1):
            cluster.write({"op": "put", "key": key + "/large", "value": "x" * 200_000})
            cluster.write({"op": "put", "key": key, "value": ""})
            wait_for("the other watch goes on", lambda number=number: call("seen") == 1 + number)
            time.sleep(0.02)
        assert link.carried[True] < writes * 200_000 / 2, "the slow watch was cancelled"

        call("resume")
        wait_for("the slow watch has every change", lambda: call("seen") >= 2 * writes)
        time.sleep(0.2)
        assert call("seen") == 2 * writes


def test_quiet_watch_resumes_after_many_other_changes(start, cluster, key):
    with Link(cluster) as link:
        call = start(link.urls)
        revision = call("put", key, "old")
        assert call("watch", key, "", revision - 1)[0] == revision
        for _ in range(40):
            cluster.write({"op": "put", "key": "large", "value": "x" * 1_000_000})
        time.sleep(2)  # a node reports progress at most once a second
        assert not cluster.request(0, f"/v1/keys/{key}?at={revision}")

        link.cut()
        link.is_cut = False
        assert cluster.write({"op": "put", "key": key, "value": "new"}) == call.receive()[0]


def test_compacted_watches_delay_no_other(start):
    def answer(request):
        return (
            refusal(410, "compacted")
            if request.path.endswith("after=1")
            else [event("progress", 2), event("change", 3)]
        )

    with scripted(answer) as (url, seen), scripted(refusal(503, "no_leader")) as (other, _):
        call = start(f"{url},{other}", timeout_ms=55_000)
        call("watch_many", "k", "1", 16)
        wait_for("they search", lambda: len(seen) >= 32)

        began = time.monotonic()
        assert call("watch", "k", "", 2) == [3, {}]
        assert time.monotonic() - began < 30


def test_quiet_watch_leaves_only_a_frozen_node(start):
    with scripted(event("progress", 1), FROZEN) as (first, seen), scripted(event("progress", 1)) as (second, moved):
        call = start(f"{first},{second}", SYNOD_CLUSTER_ID=CLUSTER)
        call("watch_many", "k", "1", 1)
        wait_for("the node has answered pings for longer than the attempt timeout", lambda: seen.pings > 3)
        assert len(seen) == 1 and not moved

        call("watch_many", "k", "1", 1)
        wait_for("both have moved", lambda: len(moved) == 2)


def test_watches_leave_a_frozen_node(start, tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        follower = (cluster.wait_until_whole() + 1) % 3
        revision = cluster.write({"op": "put", "key": "k", "value": ""})
        call = start(cluster.urls(first=follower), SYNOD_CLUSTER_ID=cluster.id())
        call("watch_many", "k", str(revision - 1), 40)
        wait_for("all are open", lambda: call("seen") == 40)

        call("put", "k")
        wait_for("all have just heard from the node", lambda: call("seen") == 80)
        cluster.pause(follower)
        began = time.monotonic()
        call("put", "k")
        wait_for("all have moved", lambda: call("seen") == 120)
        assert time.monotonic() - began < 12


def test_watches_stay_with_a_node_that_only_answers_no_call(start):
    with scripted(event("progress", 1), None) as (url, seen):
        call = start(url, timeout_ms=3000)
        call("watch_many", "k", "1", 1)
        wait_for("it is open", lambda: seen)
        assert call("get", "k") == failure("unavailable", "timeout")
        time.sleep(0.5)
    assert [it.path.startswith("/v1/watch") for it in seen].count(True) == 1


def test_follow_shows_no_part_of_a_write(start):
    first = [event("initial", a="1", b="1", c="1"), event("progress", 1), event("change", 2, 4, a="2"), LOST]
    rest = [event("progress", 2), event("change", 3, 4, b="2"), event("progress", 4)]
    with scripted(first, rest) as (url, _):
        call = start(url)
        assert call("follow", "")[0] == 1
        assert unhexed(call.receive()[1]) == {"a": "2", "b": "2", "c": "1"}


def test_follow_drops_an_emptied_range(start):
    first = [event("initial", a="1", b="1", bb="1", c="1"), event("progress", 1), LOST]
    with scripted(first, event("change", 2, emptied=("b", "c"), bb="2")) as (url, seen):
        call = start(url)
        assert call("follow", "")[0] == 1
        assert unhexed(call.receive()[1]) == {"a": "1", "bb": "2", "c": "1"}
    assert [it.emptied for it in seen] == [True, True]
