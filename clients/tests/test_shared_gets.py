"""Gets that share a request, in asyncio and JavaScript."""

import socket

import pytest
from harness import Cluster, failure, hexed
from scripted import CLUSTER, Answer, entry, refusal, response, scripted

FOUND = {"answer": "found", "value": "shared", "version": 1}
SHARED = [hexed("shared"), 1, False]
ALONE = [hexed("alone"), 1, False]


def answers(count: int) -> Answer:
    return response({"held": True, "answers": [FOUND] * count, "revision": 1})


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
    assert [(it.name, it.body) for it in seen] == [(None, {"then": [{"op": "get", "key": "k"}] * 64})] * 2


@pytest.mark.parametrize(("status", "code"), [(403, "forbidden"), (409, "wrong_type")])
def test_refused_key_stops_sharing(start, status, code):
    def alone(call):
        return refusal(status, code) if call.subject == b"x" else entry("alone")

    with scripted(refusal(status, code), {"/v1/keys/": alone, "/v1/txn": answers(2)}) as (url, _):
        call = start(url)
        assert call("gets", "k x k") == [ALONE, failure("not_done", code), ALONE]
        assert call("gets", "k x k") == [SHARED, failure("not_done", code), SHARED]


def test_large_value_shares_only_once(start):
    shared = response({"answers": [FOUND, FOUND | {"value": "x" * 70_000}], "revision": 1})
    with scripted({"/v1/txn": shared, "/v1/keys/": entry("alone")}) as (url, _):
        call = start(url)
        assert [call("gets", "k x")[0] for _ in range(3)] == [SHARED, ALONE, SHARED], "it shares again once it is small"


@pytest.mark.parametrize(("character", "shares"), [("x", True), ("語", False)])
def test_size_counts_in_bytes(start, character, shares):
    with scripted({"/v1/txn": answers(2), "/v1/keys/": entry(character * 10_000)}) as (url, _):
        call = start(url)
        alone = call("get", "k")
        assert call("gets", "k k") == [SHARED if shares else alone] * 2


def test_gets_leave_a_failed_node(start):
    healthy = {"/v1/txn": answers(2), "/v1/keys/": entry("shared")}
    with scripted(refusal(503, "no_leader")) as (failed, seen), scripted(healthy) as (url, _):
        assert start(f"{failed},{url}", SYNOD_CLUSTER_ID=CLUSTER)("gets", "a b") == [SHARED] * 2
    assert len(seen) == 1


def test_shared_request_counts_towards_the_timeout(start):
    with scripted({"/v1/keys/": entry("alone")}) as (url, _):
        assert start(url, timeout_ms=300)("gets", "k k") == [failure("unavailable", "timeout")] * 2
