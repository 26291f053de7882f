"""A holder learns that its lock is gone without a renewal, and many leases share their renewals."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import PATIENCE, Cluster, Driver, wait_for
from scripted import CLUSTER, FROZEN, Script, Seen, done, scripted

# No test with this TTL lasts until the first renewal.
LONG_TTL_MS = 3_600_000

Start = Callable[..., Driver]


def is_lost(call: Driver) -> bool:
    return call("hold", "", "", PATIENCE * 500) is False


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


def test_holder_needs_one_connection(start: Start, tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        cluster.flags = ["--max-connections", "1"]
        cluster.start_all()
        call = start(cluster.urls())
        call("lock", "k", "", 8000)
        assert cluster.request(0, "/v1/keys?prefix=lock/") is None, "the node admits no further connection"
        assert call("hold", "", "", 6500) is True

        cluster.ask(0, "del lock/k")
        assert is_lost(call)


def test_short_lock_needs_no_guard(start: Start) -> None:
    with scripted(done()) as (url, seen):
        call = start(url)
        began = time.monotonic()
        assert call("locked", "k", "other", LONG_TTL_MS) is True
        is_short = time.monotonic() - began < 0.25
        time.sleep(0.5)
    assert not (is_short and any(it.method == "GET" for it in seen))


def test_lock_is_lost_without_renewals(start: Start) -> None:
    def answer(call: Seen) -> Script:
        return None if call.path == "/v1/renewals" else done()

    with scripted(answer) as (url, _):
        call = start(url)
        call("lock", "k", "", 3000)
        assert is_lost(call)


def test_renewals_leave_a_frozen_node_in_time(start: Start) -> None:
    with scripted(done(), FROZEN) as (frozen, _), scripted(done()) as (healthy, _):
        call = start(f"{frozen},{healthy}", SYNOD_CLUSTER_ID=CLUSTER)
        call("lease", "k", "", 3000)
        assert call("hold", "", "", 4000) is True


def test_holder_notices_after_a_change_of_leader(command: list[str], tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        for name, fail in [("paused", cluster.pause), ("killed", cluster.kill)]:
            leader = cluster.wait_until_whole()
            with Driver(command, cluster.urls(first=leader)) as call:
                call("lock", name, "", LONG_TTL_MS)
                assert call("hold", "", "", 500) is True  # its guard waits at the leader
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


def test_only_the_broken_locks_are_lost(start: Start, cluster: Cluster, key: str) -> None:
    call = start()
    call("lock_many", key, "30", LONG_TTL_MS)

    broken = [0, 15, 29]
    cluster.write(*({"op": "delete", "key": f"lock/{key}/{number}"} for number in broken))
    wait_for("only those are lost", lambda: call("lost") == broken)
    call("release_many")


def test_renewals_share_requests(start: Start) -> None:
    with scripted(done()) as (url, seen):
        start(url)("lease_many", "k", "200", 4000)

        def batches() -> list[int]:
            return [len(it.body["holds"]) for it in seen if it.path == "/v1/renewals"]

        wait_for("each is renewed twice", lambda: sum(batches()) >= 400)
    assert len(batches()) <= 20


def test_lost_lease_ends_no_other(start: Start, cluster: Cluster, key: str) -> None:
    call = start()
    call("lease_many", key, "100", 8000)
    [lease] = cluster.request(0, f"/v1/leases?prefix={key}/99/")["leases"]
    cluster.write({"op": "revoke", "lease": lease["id"]})
    wait_for("one is lost", lambda: call("lost"))
    time.sleep(1)
    assert call("lost") == [99]

    call("release_many")
    assert cluster.request(0, f"/v1/leases?prefix={key}/")["leases"] == []
