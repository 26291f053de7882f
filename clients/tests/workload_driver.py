"""Runs the programs in `workloads`. They use only what the last release has too, so they can compare the two."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness import ENVIRONMENT, ROOT, run

SOURCES = ROOT / "clients/tests/workloads"


def build(client: str, directory: Path, libraries: Path = ROOT / "clients") -> list[str | Path]:
    """Returns the command that runs a client's workload with the libraries in that folder."""
    if client == "javascript":
        shutil.copytree(libraries / "javascript", directory / "node_modules/synod-client")
        return ["node", shutil.copy(SOURCES / "workload.mjs", directory)]
    if client == "go":
        shutil.copytree(SOURCES / "go", directory)
        run("go", "mod", "edit", "-replace", f"synod.invalid/synod={libraries / 'go'}", cwd=directory)
        run("go", "build", "-mod=mod", "-buildvcs=false", cwd=directory)
        return [directory / "workload"]
    shutil.copytree(libraries / "python/src", directory)
    return [sys.executable, shutil.copy(SOURCES / ("tasks.py" if client == "asyncio" else "blocking.py"), directory)]


class Workload(subprocess.Popen):
    """A process with one client. A call repeats one of these steps `count` times:

    - `waiters` starts a job that waits for the lock `name`, with a TTL of 8 s, and then increments the key `name`.
    - `gets` reads the key 8 times at once, and `writes` increments it.
    - `copies` follows it, and stops after the first copy.
    - `clients` reads it with a new client, and drops that without closing it.
    """

    def __init__(self, command: list[str | Path], urls: str) -> None:
        env = ENVIRONMENT | {"SYNOD_URLS": urls}
        super().__init__(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __call__(self, step: str, name: str, count: int) -> None:
        print(step, name, count, file=self.stdin, flush=True)
        assert self.stdout.readline() == "done\n", step

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def __exit__(self, *exception: object) -> None:
        self.kill()
        super().__exit__(*exception)
