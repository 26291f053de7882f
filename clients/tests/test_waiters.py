"""Many waiters of one client for one lock."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import synod
from harness import CLIENTS, PATIENCE, wait_for
from workload_driver import Workload, build

WAITERS = 60
TTL = 8  # of the workload's locks


@pytest.fixture(scope="module")
def commands(tmp_path_factory):
    return {client: build(client, tmp_path_factory.mktemp(client) / "build") for client in CLIENTS}


@contextlib.contextmanager
def crowds(commands, cluster, prefix):
    """For each client, a lock that is taken, and a process whose waiters are all in its queue."""
    with contextlib.ExitStack() as stack:
        workloads = {
            prefix + client: stack.enter_context(Workload(it, cluster.urls())) for client, it in commands.items()
        }
        for name, workload in workloads.items():
            cluster.write({"op": "put", "key": f"lock/{name}", "value": ""})
            workload("writes", "ready", 1)
            before = workload.descriptors()
            workload("waiters", name, WAITERS)
            wait_for(f"all of {name} wait", lambda name=name: len(cluster.read(f"lock-queue/{name}/")) == WAITERS)
            assert workload.descriptors() - before <= 2, name
        yield list(workloads)


def test_late_waiter_passes_none(commands, cluster):
    def late(name):
        with client.lock(name, ttl=60, wait=2 * PATIENCE):
            return cluster.read(name)

    with (
        crowds(commands, cluster, "") as names,
        synod.Client(cluster.urls()) as client,
        ThreadPoolExecutor(4) as threads,
    ):
        places = cluster.read("lock-queue/").keys()
        results = threads.map(late, names)
        time.sleep(TTL + 1)
        assert places < cluster.read("lock-queue/").keys(), "the places outlast the TTL"
        cluster.write(*({"op": "delete", "key": f"lock/{name}"} for name in names))
        assert list(results) == [{name: str(WAITERS)} for name in names]


@pytest.mark.parametrize("loss", ["leases", "places", "order"])
def test_waiters_survive_a_loss(commands, cluster, loss):
    with crowds(commands, cluster, loss) as names:
        leases = cluster.request(0, f"/v1/leases?prefix=lock/{loss}")["leases"]
        if loss == "leases":
            cluster.write(*({"op": "revoke", "lease": lease["id"]} for lease in leases))
        else:  # the last waiter is now at the head of each queue
            ids = [lease["id"] for lease in leases]
            owners = {it["key"]: lease for lease in ids for it in cluster.request(0, f"/v1/leases/{lease}")["keys"]}
            for name in names:
                entries = cluster.request(0, f"/v1/keys?prefix=lock-queue/{name}/")["entries"]
                earlier = sorted(entries, key=lambda entry: entry["created"])[:-1]
                cluster.write(*({"op": "delete", "key": entry["key"]} for entry in earlier))
                if loss == "order":  # the worst order in which the waiters could join again
                    for key in (entry["key"] for entry in reversed(earlier)):
                        cluster.write({"op": "put", "key": key, "value": "", "lease": owners[key]})
        cluster.write(*({"op": "delete", "key": f"lock/{name}"} for name in names))
        wait_for("all have had the lock", lambda: cluster.read(loss) == dict.fromkeys(names, str(WAITERS)))
