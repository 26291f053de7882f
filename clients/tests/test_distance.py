"""Every call works with its default timeouts from far away, and large ones cross a thin link only once."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import FarLink, hexed, unhexed
from scripted import CLUSTER, FROZEN, done, scripted

TIMEOUT_MS = 10_000


@pytest.fixture
def link(cluster):
    with FarLink(cluster, round_trip=0.3, bits_per_second=6e6) as link:
        yield link


def use_keys(call, key):
    version = call("put", key, "a")
    assert call("get", key) == [hexed("a"), version, False]
    assert call("cas", key, "b", version) > version
    assert call("get_at", key, "", version)[0] == hexed("a")
    assert call("expire", key, "", 60_000) is True
    assert call("persist", key) is True
    assert call("delete", key) is True


def use_prefix(call, key):
    assert call("incr", key, "", 2) == 2
    assert call("count", key, "x") is True
    assert call("count_keys", key) == 2
    assert call("list_limit", key, "", 1) == [hexed(key)]
    assert call("delete_prefix", key) == 2


def use_lock(call, key):
    token = call("lock", key, "me", 10_000)
    assert call("holder", key) == [call("holder", key)[0], token]
    assert call("hold", "", "", 8000) is True
    assert call("fenced", key) is True
    assert call("release") is False
    assert call("try_lock", key, "me", 10_000) > token


def use_lease(call, key):
    call("lease", key, "", 10_000)
    assert call("attach", key, "up") > 0
    assert call("release") is False
    assert call("get", key) is None


def use_watch(call, key):
    revision = call("put", key, "a")
    assert call("watch", key, "", revision - 1) == [revision, {hexed(key): hexed("a")}]


def use_follow(call, key):
    call("put", key, "a")
    assert unhexed(call("follow", key)[1]) == {key: "a"}


def use_burst(call, key):
    assert call("burst", key, "", 200) == 200


def test_every_call_works_from_far_away(start, link, key):
    uses = [use_keys, use_prefix, use_lock, use_lease, use_watch, use_follow, use_burst]
    with ThreadPoolExecutor(len(uses)) as threads:
        running = [
            threads.submit(use, start(link.urls, timeout_ms=TIMEOUT_MS), f"{key}/{use.__name__}") for use in uses
        ]
    for each in running:
        each.result()


def test_cancelled_waiter_leaves_the_queue(start, cluster, key):
    holder = start()
    token = holder("lock", key, "near", 60_000)
    with FarLink(cluster, round_trip=0.6, bits_per_second=6e6) as link:
        assert start(link.urls, timeout_ms=TIMEOUT_MS)("cancel_lock", key, "", 2500) is True
        holder("release")
        holder.send("lock", key, "near", 60_000)
        assert holder.receive(timeout=5) > token  # the place would expire later


def test_concurrent_large_puts_are_sent_once(start, link, key):
    assert start(link.urls, timeout_ms=TIMEOUT_MS)("puts", key, "x" * 100_000, 32) == 32
    assert link.carried[False] < 1.1 * 32 * 100_000


def test_large_value_crosses_the_link_once(start, link, key):
    call = start(link.urls, timeout_ms=TIMEOUT_MS)
    value = "x" * 2_000_000
    version = call("put", key, value)
    assert call("get", key) == [hexed(value), version, False]
    assert max(link.carried.values()) < 1.1 * len(value)


def test_largest_value_on_a_thin_link_costs_no_lock(start, cluster, key):
    size = 16 << 20  # each way takes longer than the lock's TTL
    with FarLink(cluster, round_trip=0.02, bits_per_second=32e6) as link:
        call = start(link.urls, timeout_ms=55_000)
        call("lock", key, "", 4000)
        assert call("put_size", key, "", size) > 0
        assert call("get_size", key) == size
        assert [call("hold", "", "", 1), call("fenced", key + "/count")] == [True, True]
        assert max(link.carried.values()) < 1.1 * size


def test_large_puts_leave_a_silent_node(start):
    with scripted(FROZEN) as (silent, _), scripted(done()) as (healthy, _):
        call = start(f"{silent},{healthy}", timeout_ms=TIMEOUT_MS, SYNOD_CLUSTER_ID=CLUSTER)
        assert call("puts", "k", "x" * 100_000, 64) == 64
