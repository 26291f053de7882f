"""The workload of `workload_driver.py`, with Python's asyncio client."""

import asyncio
import gc
import sys

from synod.asyncio import Client

client = Client(timeout=55, attempt_timeout=20)


async def job(name: str) -> None:
    async with client.lock(name, ttl=8):
        await client.incr(name)


async def main() -> None:
    jobs = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        step, name, count = line.split()
        for _ in range(int(count)):
            if step == "waiters":
                jobs.append(asyncio.create_task(job(name)))
            elif step == "gets":
                await asyncio.gather(*map(client.get, [name] * 8))
            elif step == "writes":
                await client.incr(name)
            elif step == "copies":
                await anext(client.follow(name))
            elif step == "clients":
                await Client(timeout=55, attempt_timeout=20).get(name)
        gc.collect()
        print("done", flush=True)


asyncio.run(main())
