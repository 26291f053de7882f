"""One load of `make bench TABLES=event-loops`: load.py synod|etcd HOST:PORT put|get TASKS SECONDS

It prints the calls per second, and the microseconds of CPU time that each took in this process.
"""

import asyncio
import random
import sys
import time
from typing import Any

KEYS = [b"bench/%d" % number for number in range(256)]
VALUE = b"x" * 256
# A load runs for so long before it is measured, so that connections are open and the interpreter has adapted.
WARM_UP_SECONDS = 1.0


def client_of(store: str, address: str) -> Any:
    if store == "synod":
        import synod.asyncio

        return synod.asyncio.Client(f"http://{address}")
    import aetcd

    host, port = address.rsplit(":", 1)
    return aetcd.Client(host, int(port))


async def repeat(client: Any, load: str, until: float) -> int:
    calls = 0
    while time.monotonic() < until:
        key = random.choice(KEYS)
        if load == "put":
            await client.put(key, VALUE)
        else:
            assert len((await client.get(key)).value) == len(VALUE)
        calls += 1
    return calls


async def run(client: Any, load: str, tasks: int, seconds: float) -> int:
    until = time.monotonic() + seconds
    return sum(await asyncio.gather(*(repeat(client, load, until) for _ in range(tasks))))


async def main(store: str, address: str, load: str, tasks: str, seconds: str) -> None:
    async with client_of(store, address) as client:
        await asyncio.gather(*(client.put(key, VALUE) for key in KEYS))
        await run(client, load, int(tasks), WARM_UP_SECONDS)
        began = time.monotonic()
        cpu = time.process_time()
        calls = await run(client, load, int(tasks), float(seconds))
        print(calls / (time.monotonic() - began), (time.process_time() - cpu) * 1e6 / calls)


asyncio.run(main(*sys.argv[1:]))
