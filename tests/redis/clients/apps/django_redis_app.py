"""django-redis: one cache through two nodes."""

from concurrent.futures import ThreadPoolExecutor

from common import url
from django.conf import settings
from django.core.cache import caches

BACKEND = "django_redis.cache.RedisCache"
settings.configure(CACHES={name: {"BACKEND": BACKEND, "LOCATION": url(node, 1)} for node, name in enumerate(["default", "other"])})
cache, other = caches["default"], caches["other"]

cache.set_many({"a": {"x": 1}, "b": [2]}, timeout=100)
assert other.get_many(["a", "b", "c"]) == {"a": {"x": 1}, "b": [2]}
assert 0 < other.ttl("a") <= 100 and other.persist("a") and cache.ttl("a") is None
assert not other.add("a", 1) and sorted(cache.keys("*")) == ["a", "b"]


def count(n):
    mine = [cache, other][n % 2]
    mine.incr("by script")
    with mine.lock("lock", sleep=0.01):
        mine.set("under lock", mine.get("under lock") + 1)


cache.set_many({"by script": 0, "under lock": 0})
with ThreadPoolExecutor(4) as pool:
    list(pool.map(count, range(200)))
assert other.get_many(["by script", "under lock"]) == {"by script": 200, "under lock": 200}

assert cache.sadd("set", 1, "two") == 2 and other.smembers("set") == {1, "two"}
assert other.delete_pattern("b*") == 2
other.clear()
assert cache.keys("*") == []
