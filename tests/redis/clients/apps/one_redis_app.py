"""Django's cache and sessions, and Celery's queue, in one cluster with a password. tests/redis/one_redis.rs runs it.

It fills the cache and sends jobs until its standard input ends, and the cache has got ten times the quota. Any error ends it.
"""

import os
import select
import sys
from concurrent.futures import ThreadPoolExecutor

from celery import Celery
from common import url, wait_until, worker
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
from redis import Redis

BACKEND = "django.core.cache.backends.redis.RedisCache"
PAGE = "x" * 20_000
WRITERS = 4

settings.configure(
    SECRET_KEY="test",
    SESSION_CACHE_ALIAS="sessions",
    CACHES={"default": {"BACKEND": BACKEND, "LOCATION": url(0, 1)}, "sessions": {"BACKEND": BACKEND, "LOCATION": url(0, 2)}},
)
app = Celery("one_redis_app", broker=url(0))
redis = Redis.from_url(url(0))


@app.task(name="job")
def job(number: int) -> None:
    redis.sadd("ran", number)


def fill_cache(writer: int) -> int:
    pages = 0
    pages_min = 10 * int(os.environ["QUOTA"]) / len(PAGE) / WRITERS
    while pages < pages_min or not select.select([sys.stdin], [], [], 0)[0]:
        cache.set(f"page:{writer}:{pages}", PAGE, timeout=3600)
        pages += 1
    return pages


def main() -> None:
    session = SessionStore()
    session["user"] = "alice"
    session.create()
    with worker("celery", "--quiet", "--app", "one_redis_app", "worker", "--concurrency", "2"):
        job.delay(0)
        wait_until("the worker has started", lambda: redis.exists("ran"))
        jobs = 1
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(fill_cache, writer) for writer in range(WRITERS)]
            while not all(writer.done() for writer in writers):
                wait_until("the queue alone cannot fill the quota", lambda: redis.llen("celery") < 100)
                job.delay(jobs)
                jobs += 1
        pages = sum(writer.result() for writer in writers)
        wait_until("every job has run", lambda: redis.scard("ran") == jobs)
    assert SessionStore(session.session_key)["user"] == "alice"
    kept = Redis.from_url(url(0, 1)).dbsize()
    assert 0 < kept < pages / 10
    print(f"{jobs} jobs have run, and the cache holds {kept} of {pages} pages")


if __name__ == "__main__":
    main()
