"""A worker with redis-py. tests/redis/jobs/healthy.rs runs it, and describes what it does."""

import sys

import redis

port, queue = sys.argv[1:]
for jobs in [1, 1, 1, 3]:
    with redis.Redis("127.0.0.1", int(port), socket_timeout=None) as client:
        for _ in range(jobs):
            print(len(client.blpop(queue)[1]), flush=True)
