"""A client stays with one cluster: the pinned one, or else the one that its addresses lead to."""

import shutil

import pytest
from harness import Cluster, Link, failure
from scripted import FROZEN, LOST, accepted, done, entry, http_refusal, scripted

WRONG_CLUSTER = failure("not_done", "wrong_cluster")


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("other"), size=1) as cluster:
        cluster.start_all()
        yield cluster


def test_outage_leads_to_no_other_cluster(start, cluster, other, key):
    with Link(cluster) as link, Link(other) as stray:
        stray.cut()
        call = start(f"{link.urls},{stray.urls}", timeout_ms=3000)
        version = call("put", key, "paid")

        stray.is_cut = False
        link.cut()
        assert [call("get", key), call("try_lock", key, "", 5000)] == [WRONG_CLUSTER] * 2
        assert call("put", key)["code"] == "wrong_cluster"
        assert other.read(key) == {}

        link.is_cut = False
        assert call("get", key)[1] == version


def test_two_clusters_are_refused_in_any_order(start, cluster, other, key):
    for urls in (f"{cluster.urls()},{other.urls()}", f"{other.urls()},{cluster.urls()}"):
        call = start(urls)
        assert [call(op, key, "", 5000) for op in ("put", "try_lock", "follow")] == [WRONG_CLUSTER] * 3
        assert all(part in call("why", key) for part in ("lead to 2 clusters", cluster.id(), other.id()))
    assert cluster.read(key) == other.read(key) == {}


@pytest.mark.parametrize("first", [accepted("b" * 16), FROZEN, http_refusal(503, "not_founded")], ids=range(3))
def test_one_node_of_three_stops_no_client(start, first):
    with (
        scripted(entry("stray"), upgrade=first) as (stray, strayed),
        scripted(entry()) as (second, _),
        scripted(entry()) as (third, _),
    ):
        assert start(f"{stray},{second},{third}", timeout_ms=1900)("get", "k") == ["", 1, False]
    assert not strayed


def test_pin(start, cluster, other, key):
    pin = cluster.id()
    call = start(other.urls(), SYNOD_CLUSTER_ID=pin)
    assert [call(op, key) for op in ("put", "get", "follow")] == [WRONG_CLUSTER] * 3

    start(f"{other.urls()},{cluster.urls()}", SYNOD_CLUSTER_ID=pin.upper())("put", key, "here")
    assert (cluster.read(key), other.read(key)) == ({key: "here"}, {})


def test_cluster_that_a_parent_has_found_is_no_pin(start, cluster, other, key):
    found = cluster.id()
    call = start(other.urls(), SYNOD_CLUSTER_ID=found, SYNOD_CLUSTER_FOUND=f"{found}@{cluster.endpoints}")
    assert call("get", key) is None


def test_malformed_pin_names_its_variable(start):
    reply = start(SYNOD_CLUSTER_ID="production").receive()
    assert reply["error"] == "exited" and "SYNOD_CLUSTER_ID" in reply["code"]


def test_channel_to_another_cluster_is_not_used(start):
    with scripted(entry(), LOST, done(), upgrade=[accepted("a" * 16), accepted("b" * 16)]) as (url, seen):
        call = start(url, timeout_ms=1000)
        assert [call("get", "k"), call("get", "k"), call("put", "k")] == [["", 1, False], *[WRONG_CLUSTER] * 2]
    assert len(seen) == 2 and seen.upgrades[1]["Synod-Cluster"] == "a" * 16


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
