"""Gets that share a request, in asyncio and JavaScript. These tests also run against the nodes of the last release."""

import socket

import pytest
from harness import Cluster, failure, hexed
from scripted import refusal, response, scripted

FOUND = {"answer": "found", "value": "shared", "version": 1}
SHARED = [hexed("shared"), 1, False]
ALONE = [hexed("alone"), 1, False]


def answers(count: int) -> bytes:
    return response({"held": True, "answers": [FOUND] * count, "revision": 1})


def entry(value: str = "alone") -> bytes:
    return response({"key": "k", "value": value, "version": 1, "revision": 1})


@pytest.fixture(scope="module", params=["asyncio", "javascript"])
def language(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("gets"), size=1) as cluster:
        with socket.create_server((cluster.host, 0)) as probe:
            cluster.redis = probe.getsockname()
        cluster.flags = ["--redis-listen", "{}:{}".format(*cluster.redis)]
        cluster.start_all()
        yield cluster


def test_results_are_those_of_lone_gets(start, cluster):
    call = start()
    call("put", "ttl", "blue", 600_000)
    call("put", "é", "")
    call("put", b"\xff\xc3\xa9", b"\xfe")
    call("put", "large", "x" * 1_200_000)
    with socket.create_connection(cluster.redis) as redis:
        redis.sendall(b"SADD set a\r\n")
        assert redis.recv(1) == b":"
    small = [b"ttl", "é".encode(), b"\xff\xc3\xa9", b"absent", b"set", b"ttl", b"", b"k" * 2000]
    for keys in (small, [b"large", *small]):
        assert call("gets", b" ".join(keys)) == [call("get", key) for key in keys]


def test_one_request_for_each_64_gets(start):
    with scripted(answers(64)) as (url, seen):
        assert start(url)("gets", " ".join("k" * 128)) == [SHARED] * 128
    assert [(it.key, it.body) for it in seen] == [(None, {"then": [{"op": "get", "key": "k"}] * 64})] * 2


@pytest.mark.parametrize("cause", ["forbidden", "large"])
def test_troublesome_key_stops_sharing(start, cause):
    if cause == "forbidden":
        shared = own = refusal(403, "forbidden")
        result = failure("not_done", "forbidden")
    else:  # the rest of the shared response never arrives
        shared = b"HTTP/1.1 200 OK\r\nContent-Length: 16000000\r\n\r\n{"
        own = entry("x" * 20_000)
        result = [hexed("x" * 20_000), 1, False]
    later = {"/v1/keys/x": own, "/v1/keys/k": entry(), "/v1/txn": answers(2)}
    # A client that took the first response for a failure of the node would go on to the other one.
    with scripted(shared, later) as (url, _), scripted(refusal(400, "wrong_node")) as (other, _):
        call = start(f"{url},{other}")
        assert call("gets", "k x k") == [ALONE, result, ALONE]
        assert call("gets", "k x k") == [SHARED, result, SHARED]


def test_large_value_shares_only_once(start):
    shared = response({"answers": [FOUND, FOUND | {"value": "x" * 70_000}], "revision": 1})
    with scripted({"/v1/txn": shared, "/v1/keys/k": entry(), "/v1/keys/x": entry()}) as (url, _):
        call = start(url)
        assert [call("gets", "k x")[0] for _ in range(3)] == [SHARED, ALONE, SHARED], "it shares again once it is small"


def test_medium_value_goes_on_sharing(start):
    with scripted({"/v1/txn": answers(2), "/v1/keys/k": entry("x" * 10_000)}) as (url, _):
        call = start(url)
        call("get", "k")
        assert call("gets", "k k") == [SHARED] * 2


@pytest.mark.parametrize("character", ["語", "\1"])
def test_size_counts_in_bytes(start, character):
    shared = b"HTTP/1.1 200 OK\r\nContent-Length: 1200000\r\n\r\n{"
    with scripted({"/v1/txn": shared, "/v1/keys/k": entry(character * 6000)}) as (url, seen):
        call = start(url)
        assert call("gets", "k k") == call("gets", "k k")
    assert len(seen) == 5


@pytest.mark.parametrize("status", [405, 503])
def test_refusal_by_a_proxy_suspends_sharing(start, status):
    with scripted({"/v1/txn": response("", status), "/v1/keys/k": entry()}) as (url, seen):
        call = start(url)
        assert call("gets", "k k") == call("gets", "k k") == [ALONE] * 2
    assert len(seen) == 5


def test_gets_leave_a_failed_node(start):
    with scripted(refusal(503, "no_leader")) as (failed, seen), scripted(entry()) as (url, _):
        assert start(f"{failed},{url}")("gets", "a b") == [ALONE] * 2
    assert len(seen) == 1


def test_shared_request_counts_towards_the_timeout(start):
    with scripted({"/v1/keys/k": entry()}) as (url, _):
        assert start(url, timeout_ms=300)("gets", "k k") == [failure("unavailable", "timeout")] * 2
