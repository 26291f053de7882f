"""The workers of the recipe for a queue line up, so more workers do not make a job cost more."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections import Counter

import pytest
from harness import BUILT, ENVIRONMENT, ROOT, Cluster, Link, wait_for
from scripted import CALL, call_of

WORKERS = 8
JOBS = 80


@pytest.fixture
def cluster(tmp_path):
    """The names of the recipe's keys are fixed, so each test needs a node of its own."""
    with Cluster(tmp_path, size=1) as cluster:
        cluster.start_all()
        yield cluster


class CountingLink(Link):
    def __init__(self, cluster: Cluster) -> None:
        self.calls: list[tuple[str, str]] = []
        super().__init__(cluster)

    def _copy(self, source, target, is_reply):
        if is_reply:
            return super()._copy(source, target, is_reply)

        with contextlib.suppress(OSError), source.makefile("rb") as requests:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (line := requests.readline()).strip():
                target.sendall(line)
            target.sendall(line)
            while len(header := requests.read(20)) == 20:
                body = requests.read(int.from_bytes(header[:4]) - 12)
                if header[8] == CALL:
                    call = call_of(body)
                    self.calls.append((call.method, call.path.partition("?")[0]))
                target.sendall(header + body)
        self._end(source, target)


def test_job_costs_at_most_ten_requests(cluster):
    cluster.write({"op": "put", "key": "lock/jobs/line", "value": ""})
    cluster.write(*({"op": "put", "key": f"jobs/{number:03}", "value": str(number)} for number in range(JOBS)))
    with CountingLink(cluster) as link, contextlib.ExitStack() as stack:
        env = ENVIRONMENT | {"SYNOD_URLS": link.urls, "PYTHONPATH": str(ROOT / "clients/python/src")}
        command = [sys.executable, "-B", ROOT / "examples/recipes/work.py"]
        workers = [subprocess.Popen(command, env=env, stdout=subprocess.PIPE) for _ in range(WORKERS)]
        for worker in workers:
            stack.enter_context(worker)
            stack.callback(worker.kill)

        wait_for("all are in line", lambda: len(cluster.read("lock-queue/jobs/line/")) == WORKERS)
        cluster.write({"op": "delete", "key": "lock/jobs/line"})
        wait_for("all jobs are done", lambda: cluster.read("jobs-done") == {"jobs-done": str(JOBS)})
        calls = Counter(link.calls)
        for worker in workers:
            worker.terminate()
        assert sorted(int(line) for worker in workers for line in worker.stdout) == list(range(JOBS))

    # Guards and renewals depend only on how long the machine takes.
    by_time = calls["GET", "/v1/holds/"] + calls["POST", "/v1/renewals"]
    assert calls.total() - by_time <= 10 * JOBS, calls


def test_shell_worker_waits_for_the_line(cluster):
    """The head of the line may have listed the job. If that ended now, the head would lock it and run it again."""
    cluster.write({"op": "put", "key": "lock/jobs/line", "value": ""}, {"op": "put", "key": "jobs/0", "value": "text"})
    env = ENVIRONMENT | {"SYNOD_ENDPOINTS": cluster.endpoints, "PATH": f"{BUILT}:{os.environ['PATH']}"}
    command = ["sh", ROOT / "examples/recipes/work.sh"]
    with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, process_group=0) as worker:
        try:
            wait_for("it waits or is done", lambda: cluster.read("lock-queue/jobs/line/") or not cluster.read("jobs/0"))
            assert "jobs/0" in cluster.read("jobs/0") and "lock/jobs/0" in cluster.read("lock/jobs/0")

            cluster.write({"op": "delete", "key": "lock/jobs/line"})
            wait_for("the job is done", lambda: not cluster.read("jobs/0"))
        finally:
            os.killpg(worker.pid, signal.SIGTERM)
