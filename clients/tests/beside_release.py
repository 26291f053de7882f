"""One workload with a release's libraries and with today's. `tests/upgrade/libraries` sets RELEASED_LIBRARIES."""

import json
import os
import re
import time
import urllib.request
from pathlib import Path

from harness import Cluster, wait_for
from workload_driver import Workload, build

# Timing decides whether a pool has a few connections more or less. A leak in any step would be one of 50.
SPARE_DESCRIPTORS = 4


def requests(cluster: Cluster) -> dict[str, int]:
    """The reads and writes that the node has counted."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{cluster.host}:{cluster.debug[0]}/metrics") as page:
        counts = re.findall(r'synod_request_duration_seconds_count{kind="(\w+)"} (\d+)', page.read().decode())
    return {kind: int(count) for kind, count in counts}


def descriptors_by_step(workload: Workload, cluster: Cluster, name: str) -> dict[str, int]:
    cluster.write({"op": "put", "key": f"lock/{name}", "value": ""})
    workload("waiters", name, 50)
    wait_for("the queue fills", lambda: len(cluster.read(f"lock-queue/{name}/")) >= 16)
    time.sleep(1)
    descriptors = {"waiters": workload.descriptors()}
    cluster.write({"op": "delete", "key": f"lock/{name}"})
    wait_for("all have had the lock", lambda: cluster.read(name) == {name: "50"})
    for step in ("gets", "writes", "copies", "clients"):
        workload(step, name, 50)
        time.sleep(1)  # an event loop closes connections in a later iteration
        descriptors[step] = workload.descriptors()
    return descriptors


def test_descriptors_do_not_rise(language, cluster, tmp_path):
    commands = {
        "released": build(language, tmp_path / "released", Path(os.environ["RELEASED_LIBRARIES"])),
        "today": build(language, tmp_path / "today"),
    }
    counts = {}
    for side, command in commands.items():
        with Workload(command, cluster.urls()) as workload:
            counts[side] = descriptors_by_step(workload, cluster, f"{language}-{side}")
    assert all(counts["today"][step] <= old + SPARE_DESCRIPTORS for step, old in counts["released"].items()), counts


def test_gets_count_as_reads(language, cluster, tmp_path):
    key = f"read-by-{language}"
    cluster.write({"op": "put", "key": key, "value": ""})
    with Workload(build(language, tmp_path / "today"), cluster.urls()) as workload:
        before = requests(cluster)
        workload("gets", key, 50)
        after = requests(cluster)
    assert after["write"] == before["write"] and after["read"] >= before["read"] + 50
    [row] = (row for row in json.loads(cluster.ask(0, "json top"))["keys"] if row["key"] == key)
    assert row["reads"] > row["writes"] <= 1
