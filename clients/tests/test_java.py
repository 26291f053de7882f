"""The example of docs/java.md keeps its promises while nodes fail and its lock is broken."""

import subprocess
from pathlib import Path

from harness import ENVIRONMENT, PATIENCE, ROOT, Cluster, in_background, wait_for

INVOICES = 60


def test_example(tmp_path: Path) -> None:
    lines: list[str] = []

    def invoices() -> list[int]:
        return [int(line.split()[1]) for line in lines if line.startswith("invoice ")]

    with Cluster(tmp_path) as cluster:
        cluster.start_all()
        cluster.write({"op": "put", "key": "config/color", "value": "blue"})
        cluster.write({"op": "put", "key": "lock/invoices", "value": "another holder"})
        command = ["java", "-Dstdout.encoding=UTF-8", ROOT / "examples/Invoices.java", str(INVOICES)]
        env = ENVIRONMENT | {"SYNOD_URLS": cluster.urls(first=1)}
        program = cluster.enter_context(subprocess.Popen(command, env=env, stdout=subprocess.PIPE, encoding="utf-8"))
        cluster.callback(program.kill)
        reader = in_background(lambda: lines.extend(line.rstrip("\n") for line in program.stdout))

        wait_for("it has the settings", lambda: "settings {config/color=blue}" in lines)
        wait_for("it waits for the lock", lambda: cluster.read("lock-queue/invoices/"))
        assert not invoices()
        cluster.write({"op": "delete", "key": "lock/invoices"})
        wait_for("it works", invoices)

        cluster.kill(1)
        odd = 'é "a" \\ \t\1 }] $1/'
        cluster.write({"op": "delete", "key": "config/color"}, {"op": "put", "key": "config/odd", "value": odd})
        wait_for("the mirror has moved", lambda: f"settings {{config/odd={odd}}}" in lines)

        cluster.write({"op": "delete", "key": "lock/invoices"})
        assert program.wait(PATIENCE) == 0
        reader.join()

        assert lines.count("the lock was lost") == 1
        assert invoices() == list(range(1, INVOICES + 1))
        assert cluster.read("invoices") == {"invoices": str(INVOICES)}
        assert cluster.read("lock/") == {}
