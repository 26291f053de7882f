"""Prints the CPU time that a call takes in the Python clients and in redis-py. Beside `make run-cluster`, run:

PYTHONPATH=clients/python/src target/client-tools/python/bin/python clients/tools/python_cpu.py
"""

import asyncio
import inspect
import os
import statistics
import time
from collections.abc import Callable

import redis.asyncio
import synod.asyncio

ROUNDS = 7
CALLS = 300
KEY = "bench/python-cpu"
VALUE = "v" * 100


async def microseconds(call: Callable[[], object]) -> float:
    began = time.process_time()
    for _ in range(CALLS):
        if inspect.iscoroutine(result := call()):
            await result
    return (time.process_time() - began) / CALLS * 1e6


async def compare(name: str, ours: Callable[[], object], theirs: Callable[[], object]) -> None:
    rounds = [(await microseconds(ours), await microseconds(theirs)) for _ in range(ROUNDS)]
    synod_us, redis_us = map(statistics.median, zip(*rounds, strict=True))
    print(f"{name:12} synod {synod_us:4.0f} µs, redis-py {redis_us:4.0f} µs, ratio {synod_us / redis_us:.2f}")


async def main() -> None:
    url = os.environ.get("REDIS_URL", "redis://127.0.0.1:7201")
    with synod.Client() as client, redis.Redis.from_url(url) as peer:
        await compare("put", lambda: client.put(KEY, VALUE), lambda: peer.set(KEY, VALUE))
        await compare("get", lambda: client.get(KEY), lambda: peer.get(KEY))
    async with synod.asyncio.Client() as async_client, redis.asyncio.Redis.from_url(url) as async_peer:
        await compare("asyncio put", lambda: async_client.put(KEY, VALUE), lambda: async_peer.set(KEY, VALUE))
        await compare("asyncio get", lambda: async_client.get(KEY), lambda: async_peer.get(KEY))
        await async_client.delete(KEY)


asyncio.run(main())
