"""A benchmark: hand_overs.py LIBRARIES [CLIENT...]

It prints how often a lock changes hands per second among 3,000 waiters of one client, with the libraries in the folder
LIBRARIES and with today's, alternating. The variable BUILT names the folder with the nodes.
"""

import statistics
import sys
import tempfile
import time
from pathlib import Path

from harness import Cluster
from workload_driver import Workload, build

WAITERS = 3000
PAIRS = 3
SECONDS = 4


def measure(cluster: Cluster, command: list[str | Path], name: str) -> float:
    def places() -> int:
        return cluster.request(0, f"/v1/keys?prefix=lock-queue/{name}/&count_only")["count"]

    cluster.write({"op": "put", "key": f"lock/{name}", "value": ""})
    with Workload(command, cluster.urls()) as workload:
        workload("waiters", name, WAITERS)
        queued = -1
        while queued < (queued := places()):  # some releases keep most waiters out of the queue
            time.sleep(1)
        cluster.write({"op": "delete", "key": f"lock/{name}"})
        time.sleep(SECONDS)
        rate = int(cluster.read(name).get(name, 0)) / SECONDS
    print(f"{name}: {rate:.0f} with {queued} places", flush=True)
    while places() > WAITERS / 10:  # their expiry must not fall into the next measurement
        time.sleep(1)
    return rate


def main(libraries: str, *clients: str) -> None:
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder)) as cluster:
        cluster.start_all()
        for client in clients or ("go", "javascript", "asyncio"):
            commands = {
                "other": build(client, Path(folder, client, "other"), Path(libraries).resolve()),
                "today": build(client, Path(folder, client, "today")),
            }
            pairs = [
                [measure(cluster, command, f"{client}-{side}-{pair}") for side, command in commands.items()]
                for pair in range(PAIRS)
            ]
            other, today = map(statistics.median, zip(*pairs, strict=True))
            print(f"{client}: {today:.0f} against {other:.0f}, a ratio of {today / other:.2f}")


if __name__ == "__main__":
    main(*sys.argv[1:])
