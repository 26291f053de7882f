"""redis-py with a cluster of three nodes. tests/redis/programs.rs runs it, and describes what it prints and reads."""

import json
import os
import select
import sys
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

# After the end of a connection, a command that was on the way may still run for this time.
FATE_OPEN = 3
PATIENCE = 30
NOT_DONE = ("TRYAGAIN", "NOTDONE", "MISCONF")


def addresses(name):
    pairs = (address.rsplit(":", 1) for address in os.environ[name].split(","))
    return [(host, int(port)) for host, port in pairs]


def step(name):
    """Reports a step, and waits until the test has done its part."""
    print(name, flush=True)
    sys.stdin.readline()


def run_all_commands():
    (host, port) = addresses("NODES")[0]
    client = redis.Redis(host=host, port=port, decode_responses=True, single_connection_client=True)
    client.set("color", "blue", ex=100)
    assert client.get("color") == "blue" and client.ttl("color") == 100
    with client.pipeline() as pipe:
        assert pipe.incr("n").incrbyfloat("n", 1.5).execute() == [1, 2.5]
    assert client.transaction(lambda pipe: (pipe.get("n"), pipe.multi(), pipe.set("n", 7)), "n") == [True]
    assert sorted(client.scan_iter()) == ["color", "n"]
    assert client.info()["role"] == "master" and client.client_list()[0]["db"] == "0"
    client.flushall()
    # Plain replies from here on.
    client.response_callbacks.clear()
    with open(os.environ["COMMANDS"], encoding="utf-8") as file:
        for words, expected in json.load(file):
            reply = client.execute_command(*words)
            assert expected in ("*", reply), (words, reply)


def hold_a_lock(client):
    lock = client.lock("lock", timeout=60)
    assert lock.acquire(blocking=False, token="a")
    step("locked")
    # The killed node may be that of this client, which may learn of it only when its next command fails.
    assert read(client, "lock") == b"a"
    other = client.lock("lock", timeout=60)
    assert not other.acquire(blocking=False)
    lock.extend(60)
    lock.release()
    assert other.acquire(blocking=False)


def count_up(client):
    """Increments until the test says a word. Every reply must be the next number."""
    total = breaks = 0
    print("counting", flush=True)
    while not select.select([sys.stdin], [], [], 0)[0]:
        try:
            now = client.incr("sum")
            total += 1
            assert now == total, (now, total)
        except redis.exceptions.BusyLoadingError:
            time.sleep(0.05)
        except redis.RedisError as error:
            if str(error).startswith(NOT_DONE):
                continue
            breaks += 1
            time.sleep(FATE_OPEN)
            now = int(read(client, "sum") or 0)
            assert total <= now <= total + 1, (now, total)
            total = now
    print(total, breaks, flush=True)


def read(client, key):
    """Reads a key, and tries again until the client has found a node that serves."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            return client.get(key)
        except redis.RedisError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


run_all_commands()
once = Retry(NoBackoff(), 0)
sentinel = Sentinel(addresses("SENTINELS"), socket_timeout=5, retry=once)
master = sentinel.master_for("synod", retry=once)
hold_a_lock(master)
count_up(master)
