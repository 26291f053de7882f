#!/usr/bin/env python3
"""Copies all keys and libraries of a Synod cluster into an empty Redis server, version 7.0 or later.

    pip install redis
    python3 to_redis.py redis://db1:7201 redis://cache:6379

It needs Python 3.15. Stop the applications first, because the keys are not read at one moment.
Exit code 0: everything was copied. 1: some keys or libraries were not. 2: nothing was written.
"""

import argparse
import sys
from collections.abc import Sequence
from itertools import batched
from typing import Any

from redis import ConnectionPool, Redis, RedisError, ResponseError

DATABASES = 16
# The key in which Synod stores the libraries of functions. SCAN skips it.
LIBRARIES = "__db__:functions"
# Keys or elements in one round trip.
BATCH = 100
# The answers of PTTL that are no times.
NO_TTL, NO_KEY = -1, -2


def connect(url: str, database: int) -> Redis:
    pool = ConnectionPool.from_url(url, socket_timeout=60)
    pool.connection_kwargs["db"] = database  # also if the URL names one
    return Redis(connection_pool=pool)


def copy_whole(source: Redis, target: Redis, keys: Sequence[Any]) -> dict[bytes, Exception]:
    """Copies keys with DUMP and RESTORE. Returns those that either server refused."""
    reads = source.pipeline(transaction=False)
    writes = target.pipeline(transaction=False)
    for key in keys:
        reads.dump(key)
        reads.pttl(key)
    replies = reads.execute(raise_on_error=False)
    outcomes: dict[bytes, Any] = {}
    sent = []
    for key, payload, ttl_ms in zip(keys, replies[::2], replies[1::2], strict=True):
        if isinstance(payload, Exception) or isinstance(ttl_ms, Exception):
            outcomes[key] = payload if isinstance(payload, Exception) else ttl_ms
        elif payload is not None and ttl_ms != NO_KEY:
            # For RESTORE, 0 means no TTL. It replaces, because SCAN can repeat a key.
            ttl_ms = 0 if ttl_ms == NO_TTL else max(ttl_ms, 1)
            writes.restore(key, ttl_ms, payload, replace=True)
            sent.append(key)
    outcomes.update(zip(sent, writes.execute(raise_on_error=False), strict=True))
    return {key: it for key, it in outcomes.items() if isinstance(it, Exception)}


def copy_field_ttls(source: Redis, target: Redis, key: bytes, fields: list[Any]) -> None:
    """Fails if a field has a TTL and Redis is older than 7.4."""
    try:
        # Older versions of redis-py have no methods for these commands.
        ttls_ms = source.execute_command("HPTTL", key, "FIELDS", len(fields), *fields)  # type: ignore[no-untyped-call]
    except ResponseError as error:
        if "unknown command" in str(error) or "finish-upgrade" in str(error):
            return  # this cluster has no such TTLs yet
        raise
    writes = target.pipeline(transaction=False)
    for field, ttl_ms in zip(fields, ttls_ms, strict=True):
        if ttl_ms != NO_TTL:
            # 0 deletes a field that has expired meanwhile.
            writes.execute_command("HPEXPIRE", key, max(ttl_ms, 0), "FIELDS", 1, field)  # type: ignore[no-untyped-call]
    writes.execute()


def copy_in_parts(source: Redis, target: Redis, key: bytes, refusal: Exception) -> None:
    """Copies a collection that is too large for one DUMP. Raises `refusal` for other types."""
    kind: object = source.type(key)
    target.delete(key)
    if kind == b"list":
        for start in range(0, source.llen(key), BATCH):
            target.rpush(key, *source.lrange(key, start, start + BATCH - 1))
    elif kind == b"set":
        for members in batched(source.sscan_iter(key, count=BATCH), BATCH, strict=False):
            target.sadd(key, *members)
    elif kind == b"hash":
        for fields in batched(source.hscan_iter(key, count=BATCH), BATCH, strict=False):
            target.hset(key, mapping=dict(fields))
            copy_field_ttls(source, target, key, list(dict(fields)))
    elif kind == b"zset":
        for scores in batched(source.zscan_iter(key, count=BATCH), BATCH, strict=False):
            target.zadd(key, dict(scores))
    else:
        raise refusal
    if (ttl_ms := source.pttl(key)) != NO_TTL:
        target.pexpire(key, ttl_ms)  # deletes a key that has expired meanwhile


def copy_database(source: Redis, target: Redis, database: int) -> int:
    """Returns the number of keys that could not be copied."""
    missing = 0
    keys: Sequence[bytes] = ()
    for keys in batched(source.scan_iter(count=BATCH), BATCH, strict=False):
        # The replies to a batch can be too large together, so each key gets a second try alone.
        for key in copy_whole(source, target, keys):
            try:
                if refusal := copy_whole(source, target, [key]).get(key):
                    copy_in_parts(source, target, key, refusal)
            except ResponseError as error:
                target.delete(key)
                print(
                    f"database {database}: {key!r} is not copied: {error}",
                    file=sys.stderr,
                )
                missing += 1
    if keys:
        print(f"database {database}: Redis has {target.dbsize()} keys")
    return missing


def libraries_of(server: Redis) -> dict[str, bytes]:
    """Returns the code of each library of functions, by its name."""
    libraries = {}
    replies: Any = server.function_list(withcode=True)
    for reply in replies:
        # RESP2 has names and values in one list.
        facts = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
        libraries[facts[b"library_name"].decode()] = facts[b"library_code"]
    return libraries


def copy_libraries(source: Redis, target: Redis) -> int:
    """Loads each library alone, and keeps the target's others. Returns the number that Redis refused."""
    if not source.exists(LIBRARIES):
        return 0  # an older cluster would not know FUNCTION LIST
    missing = 0
    existing = libraries_of(target)
    for name, code in libraries_of(source).items():
        try:
            target.execute_command("FUNCTION", "LOAD", "REPLACE", code)  # type: ignore[no-untyped-call]
        except ResponseError as error:
            print(f"the library {name} is not copied: {error}", file=sys.stderr)
            missing += 1
            continue
        if existing.get(name, code) != code:
            print(f"the library {name} has replaced another version", file=sys.stderr)
    return missing


def evicted_keys(url: str) -> int:
    """A full Redis with an eviction policy accepts every key, and drops earlier ones for it."""
    return int(connect(url, 0).info("stats").get("evicted_keys", 0))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("synod", help="the URL of a node's Redis port")
    parser.add_argument("redis", help="the URL of the Redis server")
    args = parser.parse_args()
    try:
        connect(args.synod, 0).ping()
        # Old keys would bring back what was deleted in Synod.
        if connect(args.redis, 0).info("keyspace"):
            parser.error("the Redis server has keys; empty it with FLUSHALL, or use another")
        evicted_before = evicted_keys(args.redis)
    except (RedisError, ValueError) as error:
        parser.error(str(error))
    missing = 0
    try:
        for database in range(DATABASES):
            source, target = (
                connect(args.synod, database),
                connect(args.redis, database),
            )
            missing += copy_database(source, target, database)
        missing += copy_libraries(connect(args.synod, 0), connect(args.redis, 0))
        if evicted := evicted_keys(args.redis) - evicted_before:
            print(f"Redis has evicted {evicted} keys: raise its maxmemory, empty it and repeat", file=sys.stderr)
            return 1
    except RedisError as error:
        print(
            f"the copy has stopped, so empty Redis and repeat it: {error}",
            file=sys.stderr,
        )
        return 1
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
