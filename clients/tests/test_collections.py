"""What each call does with each type of Redis collection."""

import socket
from collections.abc import Callable, Iterator

import pytest
from harness import PATIENCE, Cluster, Driver, failure, hexed

COMMANDS = {
    "hash": "HSET {} a b",
    "list": "RPUSH {} a",
    "set": "SADD {} a",
    "zset": "ZADD {} 1 a",
    "stream": "XADD {} * a b",
}
WRONG_TYPE = failure("not_done", "wrong_type")

Start = Callable[..., Driver]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("collections"), size=1) as cluster:
        with socket.create_server((cluster.host, 0)) as probe:
            cluster.redis = probe.getsockname()
        cluster.flags = ["--redis-listen", "{}:{}".format(*cluster.redis)]
        cluster.start_all()
        yield cluster


def create(cluster: Cluster, prefix: str) -> dict[str, str]:
    """Creates a collection of each type, and returns the type of each key."""
    for kind, command in COMMANDS.items():
        with socket.create_connection(cluster.redis, PATIENCE) as redis:
            redis.sendall(command.format(f"{prefix}/{kind}").encode() + b"\r\n")
            assert redis.recv(1) in (b":", b"$")
    return {f"{prefix}/{kind}": kind for kind in COMMANDS}


def test_entries_have_their_type(start: Start, cluster: Cluster, key: str) -> None:
    types = create(cluster, key) | {key: "string"}
    call = start()
    revision = call("put", key, "")
    assert call("list_types", key) == types
    assert call("type", key) == "string"

    assert [call("count_keys", key), call("delete_prefix", key)] == [len(types)] * 2
    assert call("type", key, "", revision) == "string"


def test_get_refuses_a_collection(start: Start, cluster: Cluster, key: str, language: str) -> None:
    names = list(create(cluster, key))
    call = start()
    revision = call("put", key, "text")
    for name in names:
        assert [call("get", name), call("get_at", name, "", revision)] == [WRONG_TYPE] * 2

    if language in ("asyncio", "javascript"):
        assert call("gets", f"{names[0]} {key}") == [WRONG_TYPE, [hexed("text"), revision, False]]


def test_changes_have_their_type(start: Start, cluster: Cluster, key: str) -> None:
    revision = cluster.write({"op": "put", "key": key, "value": ""})
    types = create(cluster, key)
    cluster.write({"op": "delete", "key": f"{key}/hash"})

    call = start()
    assert call("watch_types", key, "", revision - 1) == {key: "string"}
    for name, kind in types.items():
        assert call.receive() == {name: kind}
    assert call.receive() == {f"{key}/hash": ""}


def test_follow_names_collections(start: Start, cluster: Cluster, key: str) -> None:
    types = create(cluster, key)
    cluster.write({"op": "put", "key": key, "value": ""})
    call = start()
    assert call("follow_types", key) == types

    cluster.write({"op": "delete", "key": f"{key}/hash"}, {"op": "put", "key": f"{key}/set", "value": ""})
    assert sorted(call.receive().values()) == ["list", "stream", "zset"]


def test_writes(start: Start, cluster: Cluster, key: str) -> None:
    call = start()
    for name, kind in create(cluster, key).items():
        assert [call("incr", name, "", 1), call("count", name, "x"), call("txn", name, "", 1)] == [WRONG_TYPE] * 3
        assert call("get", f"{name}/log") is None
        assert [call("expire", name, "", 60_000), call("persist", name)] == [True, True]
        assert call("list_types", name) == {name: kind}

        version = call("put", name, "text")
        assert call("get", name) == [hexed("text"), version, False]


def test_collection_is_no_lock(start: Start, cluster: Cluster, key: str) -> None:
    call = start()
    for name in create(cluster, f"lock/{key}"):
        for op in ("holder", "try_lock", "lock"):
            assert call(op, name.removeprefix("lock/"), "", 5000) == WRONG_TYPE
