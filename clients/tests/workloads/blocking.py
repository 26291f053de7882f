"""The workload of `workload_driver.py`, with Python's blocking client."""

import sys
from concurrent.futures import ThreadPoolExecutor

from synod import Client

client = Client(timeout=55, attempt_timeout=20)
jobs = ThreadPoolExecutor(1000)


def job(name: str) -> None:
    with client.lock(name, ttl=8):
        client.incr(name)


for line in sys.stdin:
    step, name, count = line.split()
    for _ in range(int(count)):
        if step == "waiters":
            jobs.submit(job, name)
        elif step == "gets":
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(client.get, [name] * 8))
        elif step == "writes":
            client.incr(name)
        elif step == "copies":
            next(client.follow(name))
        elif step == "clients":
            Client(timeout=55, attempt_timeout=20).get(name)
    print("done", flush=True)
