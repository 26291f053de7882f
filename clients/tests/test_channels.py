"""A client needs at most four connections, polls nothing, and works behind the manual's HAProxy."""

import contextlib
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness import Cluster, Driver, FarLink, hexed, wait_for
from scripted import Delayed, done, scripted

Start = Callable[..., Driver]

LONG_TTL_MS = 3_600_000
PING_BYTES = 28


def test_crowd_needs_four_connections_and_no_polling(start: Start, tmp_path: Path) -> None:
    watches, locks, waiters = 5000, 1000, 1000
    with Cluster(tmp_path, size=1) as cluster, FarLink(cluster, round_trip=0, bits_per_second=1e10) as link:
        cluster.start_all()
        revision = cluster.write({"op": "put", "key": "k", "value": ""}, {"op": "put", "key": "lock/job", "value": ""})
        call = start(link.urls, timeout_ms=55_000)
        call("watch_many", "k", str(revision - 1), watches)
        wait_for("all watches are open", lambda: call("seen") == watches)
        assert call("lock_many", "held", str(locks), LONG_TTL_MS) == locks
        call("wait_many", "job", str(waiters), LONG_TTL_MS)
        places = "/v1/keys?prefix=lock-queue/job/&count_only"
        wait_for("all wait", lambda: cluster.request(0, places)["count"] == waiters)
        assert [call("put_size", "large", "", 100_000) > 0, call("get_size", "large")] == [True, 100_000]

        def is_quiet() -> bool:
            before = link.carried[False]
            time.sleep(3)
            return link.carried[False] - before <= 4 * 4 * PING_BYTES

        wait_for("the client sends only pings", is_quiet)
        assert link.open_connections() <= 4

        cluster.write({"op": "put", "key": "k", "value": ""}, {"op": "delete", "key": "lock/job"})
        wait_for("the watches and some waiters go on", lambda: call("seen") >= 2 * watches + 20)
        assert call("lost") == []


def test_census_leaves_one_connection(start: Start, tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        call = start(cluster.urls())
        assert call("get", "k") is None
        began = time.monotonic()
        wait_for("the others close", lambda: call.connections() == 1)
        assert time.monotonic() - began < 30


def test_lock_after_a_long_wait_is_renewed_first(start: Start) -> None:
    with scripted(done(), Delayed(1.5, done()), done()) as (url, seen):
        start(url)("lock", "k", "", 5000)
        assert [it.path for it in seen[:3]] == ["/v1/leases", "/v1/locks/", "/v1/renewals"]


def test_frozen_waiter_does_not_block_a_lock(start: Start, cluster: Cluster, key: str) -> None:
    holder, frozen, patient = start(), start(), start()
    holder("lock", key, "", LONG_TTL_MS)
    frozen.send("lock", key, "", 3000)
    wait_for("it waits", lambda: cluster.read(f"lock-queue/{key}/"))
    frozen.process.send_signal(signal.SIGSTOP)
    wait_for("its place expires", lambda: not cluster.read(f"lock-queue/{key}/"))

    holder("release")
    token = patient("lock", key, "", LONG_TTL_MS)
    frozen.process.send_signal(signal.SIGCONT)
    patient("release")
    assert frozen.receive() > token
    assert frozen("fenced", key) is True


@contextlib.contextmanager
def haproxy(cluster: Cluster) -> Iterator[str]:
    """Yields the URL of a proxy with the settings in docs/reference/http.md. It prefers node 0."""
    with socket.create_server((cluster.host, 0)) as probe:
        address = probe.getsockname()
    lines = ["global", "hard-stop-after 1s", "maxconn 100", "listen synod", "mode http", "balance first"]
    lines += ["bind {}:{}".format(*address), "timeout connect 1s", "timeout client 90s", "timeout server 90s"]
    lines += ["option httpchk GET /readyz"]
    for node in cluster.nodes:
        check = f"check port {cluster.debug[node]} inter 500ms on-marked-down shutdown-sessions"
        lines.append(f"server node{node} {cluster.host}:{cluster.api[node]} {check}")
    (cluster.directory / "haproxy.cfg").write_text("\n".join(lines) + "\n")

    with subprocess.Popen(["haproxy", "-q", "-db", "-f", "haproxy.cfg"], cwd=cluster.directory) as proxy:
        try:
            yield "http://{}:{}".format(*address)
        finally:
            proxy.kill()


@pytest.mark.skipif(not shutil.which("haproxy"), reason="needs haproxy")
def test_one_address_behind_haproxy(start: Start, tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        with haproxy(cluster) as url:
            call, watcher = start(url), start(url)
            revision = call("put", "n", "0")
            assert watcher("watch", "n", "", revision - 1)[0] == revision
            call("lock", "k", "", 20_000)

            for count, fail in enumerate([cluster.pause, cluster.kill], 1):
                fail(0)
                assert call("incr", "n", "", 1) == count
                assert watcher.receive()[1] == {hexed("n"): hexed(str(count))}
                if fail == cluster.pause:
                    cluster.resume(0)
                    cluster.wait_until_whole()

            assert [call("hold", "", "", 6000), call("fenced", "fenced")] == [True, True]
            assert call.connections() <= 4
