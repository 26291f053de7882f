"""Huey's timed lock, redis-py's cache and streaQ's functions, through a kill of the leader."""

import asyncio
import time

from common import NODES, PATIENCE_SECONDS, kill_leader, url, wait_until, worker
from huey import RedisHuey
from huey.exceptions import TaskLockedException
from redis.cache import CacheConfig
from streaq import Worker

from redis import Redis

LOCK_SECONDS = 4

queue = Worker(redis_url=url(0))


@queue.task
async def square(number: int) -> int:
    return number * number


def try_lock(node: int) -> bool:
    try:
        return RedisHuey(url=url(node)).lock_task("report", ttl=LOCK_SECONDS).acquire()
    except TaskLockedException:
        return False


def change_cached_value(reader: Redis, value: bytes) -> None:
    Redis.from_url(url(0), socket_timeout=PATIENCE_SECONDS).set("color", value)
    wait_until("the cache is invalidated", lambda: reader.get("color") == value)
    assert reader.get_cache().size == 1


async def main() -> None:
    reader = Redis.from_url(url(1), protocol=3, cache_config=CacheConfig())
    async with queue:
        tasks = [await square.enqueue(0)]
        await tasks[0].result(PATIENCE_SECONDS)
        tasks.append(await square.enqueue(1).start(delay=1))
        change_cached_value(reader, b"blue")
        locked_at = time.monotonic()
        assert try_lock(2)

        kill_leader()

        change_cached_value(reader, b"green")
        wait_until("the abandoned lock expires", lambda: try_lock(1))
        assert time.monotonic() - locked_at >= LOCK_SECONDS
        tasks.append(await square.enqueue(2).start(after=tasks[1].id))
        results = [await task.result(PATIENCE_SECONDS) for task in tasks]
        assert [result.result for result in results] == [0, 1, 4]


if __name__ == "__main__":
    # The worker imports this module, and its only node is the second one.
    with worker("streaq", "run", "redis_8_app:queue", NODES=NODES[1]):
        asyncio.run(main())
