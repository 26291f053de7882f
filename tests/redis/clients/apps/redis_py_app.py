"""redis-py: its client-side cache, sharded Pub/Sub, and large requests."""

import redis
from common import PATIENCE_SECONDS, url, wait_until
from redis.cache import CacheConfig

writer = redis.Redis.from_url(url(0), socket_timeout=PATIENCE_SECONDS)
reader = redis.Redis.from_url(url(1), protocol=3, cache_config=CacheConfig())

for value in [b"blue", b"green", b"red"]:
    writer.set("color", value)
    wait_until("the cache is invalidated", lambda: reader.get("color") == value)
    assert reader.get_cache().size == 1
reader.set("color", "own")
assert reader.get("color") == b"own"

subscriber = redis.Redis.from_url(url(1)).pubsub()
subscriber.ssubscribe("room")
assert subscriber.get_message(timeout=PATIENCE_SECONDS)["type"] == "ssubscribe"
assert writer.pubsub_shardnumsub("room") == [(b"room", 1)]
writer.publish("room", "another channel")
writer.spublish("room", "hello")
assert subscriber.get_message(timeout=PATIENCE_SECONDS)["data"] == b"hello"

for node in range(3):
    client = redis.Redis.from_url(url(node), socket_timeout=PATIENCE_SECONDS)
    with client.pipeline() as pipe:
        for number in range(3000):
            pipe.set(f"{node}:{number}", "x" * 1000)
        assert all(pipe.execute())
    page = bytes([node]) * (16 << 20)
    assert client.set("page", page) and writer.get("page") == page
