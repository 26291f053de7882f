"""A busy RQ worker outlasts its node. After `kill`, the test replaces the leader and writes a line."""

import operator
import sys

import rq_settings
from common import wait_until, worker
from rq import Queue
from rq.cli.helpers import get_redis_from_config

KILLS = 3
JOBS_PER_KILL = 40

connection = get_redis_from_config(vars(rq_settings))
queue = Queue(connection=connection)
jobs = []

with worker("rq.cli", "worker", "--quiet", "--with-scheduler", "--config", "rq_settings") as process:
    for _ in range(KILLS):
        jobs += queue.enqueue_many([Queue.prepare_data(operator.mul, (n, n)) for n in range(JOBS_PER_KILL)])
        wait_until("the worker is busy", lambda: process.poll() is not None or len(queue) < JOBS_PER_KILL - 2)
        print("kill", flush=True)
        sys.stdin.readline()
        assert process.poll() is None, "the worker has quit"
    jobs.append(queue.enqueue(operator.mul, 2, 3))
    wait_until("the last job finishes", lambda: process.poll() is not None or jobs[-1].get_status() == "finished")

# If the reply to a pop is lost, RQ later moves that job to the failed ones.
unfinished = {job.id for job in jobs if job.get_status() != "finished"}
recoverable = set(queue.intermediate_queue.get_job_ids() + queue.failed_job_registry.get_job_ids())
assert unfinished <= recoverable and len(unfinished) <= KILLS, unfinished
print(len(jobs), len(unfinished))
