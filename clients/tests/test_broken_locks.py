"""A holder learns that its lock is gone without a renewal, and many locks need few connections."""

import re
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import PATIENCE, Cluster, Driver, FarLink, wait_for
from scripted import done, refusal, response, scripted

# No test lasts until the first renewal.
LONG_TTL_MS = 3_600_000
WATCHES_MAX = 8
WATCH = "/v1/watch?key=lock%2Fk&after=1"
GRANTED = {"/v1/leases": response({"id": "lock/k/1"}), "/v1/locks/k": response({"held": True, "token": 1})}
STREAM = b"HTTP/1.1 200 OK\r\n\r\n"
PROGRESS = b'event: progress\ndata: {"revision":1}\n\n'

Start = Callable[..., Driver]


def is_lost(call: Driver) -> bool:
    return call("hold", "", "", PATIENCE * 500) is False


def answers(watch: bytes | None) -> dict[str, bytes | None]:
    """The responses of a node whose checks always succeed."""
    return GRANTED | {"/v1/txn": done(), WATCH: watch, WATCH.replace("%2F", "%2f"): watch}


@pytest.mark.parametrize("how", ["delete", "put", "revoke"])
def test_holder_notices(start: Start, cluster: Cluster, key: str, how: str) -> None:
    name = f"{key}/{how} é+&"
    call = start()
    call("lock", name, "", LONG_TTL_MS)
    [entry] = cluster.request(0, f"/v1/keys?prefix=lock/{key}/{how}")["entries"]
    fields = {
        "delete": {"key": entry["key"]},
        "put": {"key": entry["key"], "value": entry["value"]},
        "revoke": {"lease": entry["lease"]},
    }
    cluster.write({"op": how, **fields[how]})
    assert is_lost(call)


def test_watch_alone_reports_the_loss(start: Start) -> None:
    change = b'event: change\ndata: {"revision":2,"changes":[{"change":"delete","key":"lock/k"}]}\n\n'
    with scripted(answers(STREAM + PROGRESS + change)) as (url, _):
        call = start(url)
        call("lock", "k", "", LONG_TTL_MS)
        assert is_lost(call)


@pytest.mark.parametrize(
    "watch",
    [refusal(403, "forbidden"), refusal(503, "busy"), b"HTTP/1.0 200 OK\r\n\r\n" + PROGRESS],
    ids=["forbidden", "busy", "ended"],
)
def test_failed_watch_harms_nothing(start: Start, watch: bytes) -> None:
    with scripted(answers(watch)) as (url, seen), scripted(done()) as (other, strayed):
        call = start(f"{url},{other}")
        call("lock", "k", "", LONG_TTL_MS)
        wait_for("the watch is tried again", lambda: sum("watch" in it.path for it in seen) > 1)
        assert call("hold", "", "", 1) is True
    assert not strayed


def test_holder_notices_after_a_change_of_leader(command: list[str], tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        for name, fail in [("paused", cluster.pause), ("killed", cluster.kill)]:
            leader = cluster.wait_until_whole()
            with Driver(command, cluster.urls(first=leader)) as call:
                call("lock", name, "", LONG_TTL_MS)
                assert call("hold", "", "", 1500) is True  # its watch is at the leader
                fail(leader)

                other = (leader + 1) % 3
                delete = {"then": [{"op": "delete", "key": f"lock/{name}"}]}
                wait_for("the lock is broken", lambda at=other, body=delete: cluster.request(at, "/v1/txn", body))
                assert is_lost(call)
            if name == "paused":
                cluster.resume(leader)


def test_user_who_may_write_only_its_locks(start: Start, tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        cluster.secure()
        cluster.start(0)
        files = {"SYNOD_TLS_CA": tmp_path / "certs/user-admin/ca.crt", "SYNOD_SECRET_FILE": tmp_path / "secret"}
        call = start(cluster.urls(scheme="https"), **files)
        call("lock_many", "shop", "12", LONG_TTL_MS)
        for number in range(12):
            call("delete", f"lock/shop/{number}")
        wait_for("all are lost", lambda: len(call("lost")) == 12)


def watches(cluster: Cluster) -> int:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{cluster.host}:{cluster.debug[0]}/metrics") as page:
        return int(re.findall(r"^synod_watches\S* (\d+)", page.read().decode(), re.MULTILINE)[0])


def test_only_some_locks_get_a_watch(start: Start, cluster: Cluster, key: str) -> None:
    call = start()
    call("lock_many", key, "30", LONG_TTL_MS)
    wait_for("some have a watch", lambda: watches(cluster) >= WATCHES_MAX)
    time.sleep(0.3)
    assert (watches(cluster), call("lost")) == (WATCHES_MAX, [])

    broken = [0, 15, 29]
    cluster.write(*({"op": "delete", "key": f"lock/{key}/{number}"} for number in broken))
    wait_for("only those are lost", lambda: call("lost") == broken)
    call("release_many")
    wait_for("the watches end", lambda: watches(cluster) == 0)


def test_renewals_share_connections(start: Start, cluster: Cluster, key: str) -> None:
    with FarLink(cluster, round_trip=0, bits_per_second=1e9) as link:
        call = start(link.urls)
        call("lease_many", key, "100", 10_000)
        link.round_trip = 0.6
        time.sleep(4)  # the first renewals are over
        assert len(link.accepted) < 45

        # The last lease shares its renewal with others, which must survive its loss.
        [lease] = cluster.request(0, f"/v1/leases?prefix={key}/99/")["leases"]
        cluster.write({"op": "revoke", "lease": lease["id"]})
        wait_for("one is lost", lambda: call("lost"))
        time.sleep(1)
        assert call("lost") == [99]


def test_releases_share_connections(start: Start, cluster: Cluster, key: str) -> None:
    with FarLink(cluster, round_trip=0, bits_per_second=1e9) as link:
        call = start(link.urls)
        call("lease_many", key, "100", LONG_TTL_MS)
        link.round_trip = 0.5
        call("release_many")
        assert len(link.accepted) < 80
    assert cluster.request(0, f"/v1/leases?prefix={key}/")["leases"] == []
