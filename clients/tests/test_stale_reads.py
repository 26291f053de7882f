"""A program that starts without a majority can get its configuration, and is told that it may be old."""

import time
from collections.abc import Callable
from pathlib import Path

from harness import Cluster, Driver, hexed, wait_for

Start = Callable[..., Driver]


def test_stale_reads_need_one_node(start: Start, tmp_path: Path) -> None:
    values = {hexed("config/color"): hexed("blue")}
    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        revision = cluster.write({"op": "put", "key": "config/color", "value": "blue"})
        wait_for("the last node has it", lambda: cluster.request(2, "/v1/keys/config/color"))
        cluster.kill(0)
        cluster.kill(1)

        strict, stale, call = start(cluster.urls()), start(cluster.urls()), start(cluster.urls(), timeout_ms=3000)
        wait_for("no read lease is left", lambda: not cluster.request(2, "/v1/keys/config/color", timeout=1))
        strict.send("follow", "config/")
        assert stale("follow_stale", "config/") == [revision, values, True]
        assert call("get_stale", "config/color") == [hexed("blue"), revision, False]
        assert call("get_stale", "config/none") is None
        assert call("list_stale", "config/", "", 10) == list(values)
        assert call("get", "config/color")["error"] == "unavailable"
        assert strict.lines.empty() and stale.lines.empty()

        cluster.start(0)
        assert stale.receive() == [revision, values, False]
        assert strict.receive() == [revision, values]


def test_healthy_cluster_gives_no_stale_copy(start: Start, cluster: Cluster, key: str) -> None:
    revision = cluster.write({"op": "put", "key": key, "value": ""})
    call = start()
    assert call("follow_stale", key) == [revision, {hexed(key): ""}, False]
    time.sleep(2.5)  # the attempt timeout
    assert call.lines.empty()
