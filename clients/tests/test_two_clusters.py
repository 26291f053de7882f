"""A client stays with one cluster: the pinned one, or else the first that has served it."""

import shutil

import pytest
from harness import BUILT, Cluster, Link, failure, run
from scripted import response, scripted

WRONG_CLUSTER = failure("not_done", "wrong_cluster")
FOUND = {"value": "", "version": 1, "revision": 1}


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("other"), size=1) as cluster:
        cluster.start_all()
        yield cluster


def id_of(cluster):
    return run(BUILT / "synod", "status", SYNOD_ENDPOINTS=cluster.endpoints).split("cluster id: ")[1][:16]


def test_outage_leads_to_no_other_cluster(start, cluster, other, key):
    with Link(cluster) as link:
        call = start(f"{link.urls},{other.urls()}", timeout_ms=3000)
        version = call("put", key, "paid")

        link.cut()
        assert [call("get", key), call("try_lock", key, "", 5000)] == [WRONG_CLUSTER] * 2
        assert call("put", key)["code"] == "wrong_cluster"
        assert other.read(key) == {}

        link.is_cut = False
        assert call("get", key)[1] == version


def test_pin(start, cluster, other, key):
    pin = id_of(cluster)
    call = start(other.urls(), SYNOD_CLUSTER_ID=pin)
    assert [call(op, key) for op in ("put", "get", "follow")] == [WRONG_CLUSTER] * 3

    start(f"{other.urls()},{cluster.urls()}", SYNOD_CLUSTER_ID=pin.upper())("put", key, "here")
    assert (cluster.read(key), other.read(key)) == ({key: "here"}, {})


def test_cluster_that_a_parent_has_found_is_no_pin(start, cluster, other, key):
    found = id_of(cluster)
    call = start(other.urls(), SYNOD_CLUSTER_ID=found, SYNOD_CLUSTER_FOUND=f"{found}@{cluster.endpoints}")
    assert call("get", key) is None


def test_malformed_pin_names_its_variable(start):
    reply = start(SYNOD_CLUSTER_ID="production").receive()
    assert reply["error"] == "exited" and "SYNOD_CLUSTER_ID" in reply["code"]


def test_node_without_a_leader_binds_no_client(start):
    no_leader = response({"error": "no_leader", "message": "", "outcome": "not_done"}, 503, cluster="a" * 16)
    with scripted(no_leader) as (stray, _), scripted(response(FOUND, cluster="b" * 16)) as (url, _):
        assert start(f"{stray},{url}")("get", "k") == ["", 1, False]


def test_answer_of_another_cluster_is_not_used(start):
    with scripted(response(FOUND, cluster="a" * 16), response(FOUND, cluster="b" * 16)) as (url, _):
        call = start(url, timeout_ms=1000)
        assert [call("get", "k"), call("get", "k")] == [["", 1, False], WRONG_CLUSTER]
        assert call("put", "k") == failure("unknown", "wrong_cluster")


def test_watches_end_when_the_cluster_is_replaced(start, tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        cluster.start_all()
        revision = cluster.write({"op": "put", "key": "k/old", "value": ""})
        follower = start(cluster.urls())
        watcher = start(cluster.urls())
        assert follower("follow", "k/")[0] == watcher("watch", "k/", "prefix", revision - 1)[0] == revision

        cluster.kill(0)
        shutil.rmtree(tmp_path / "0")
        cluster.start_all()
        assert [follower.receive(), watcher.receive()] == [WRONG_CLUSTER] * 2
