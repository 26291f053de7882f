"""A holder learns that its lock is gone without a renewal, and many locks need few connections."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import PATIENCE, Cluster, Driver, FarLink, wait_for
from scripted import Seen, done, response, scripted

# No test with this TTL lasts until the first renewal.
LONG_TTL_MS = 3_600_000
GRANTED = {"/v1/leases": response({"id": "lock/k/1"}), "/v1/locks/k": response({"held": True, "token": 1})}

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


def is_renewal(request: Seen) -> bool:
    return request.path == "/v1/txn" and bool(request.body.get("then"))


def test_checks_pause_during_a_renewal(start: Start) -> None:
    def answer(request: Seen) -> bytes | None:
        return None if is_renewal(request) else GRANTED.get(request.path, done())

    with scripted(answer) as (url, seen):
        call = start(url)
        call("lock", "k", "", 5000)
        assert is_lost(call)

    renewals = [is_renewal(request) for request in seen]
    late_checks = renewals[renewals.index(True) :].count(False)
    assert late_checks <= 1, seen  # one may have been on its way


def test_holder_notices_after_a_change_of_leader(command: list[str], tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        for name, fail in [("paused", cluster.pause), ("killed", cluster.kill)]:
            leader = cluster.wait_until_whole()
            with Driver(command, cluster.urls(first=leader)) as call:
                call("lock", name, "", LONG_TTL_MS)
                assert call("hold", "", "", 500) is True  # its checks go to the leader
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
