"""Plain writes with redis-py: each adds a number to a set."""

import importlib
import os

from redis import Redis

from producer import HAS_SETTINGS, produce

client = importlib.import_module("settings").client if HAS_SETTINGS else Redis.from_url(os.environ["REDIS_URL"])
produce(lambda number: client.sadd("numbers", number), lambda: client.sscan_iter("numbers", count=1000))
