"""The producer of RQ jobs, which only report that they ran."""

import importlib
import os

from redis import Redis
from rq import Queue
from rq.cli.helpers import get_redis_from_config

from producer import HAS_SETTINGS, produce, report

if HAS_SETTINGS:
    connection = get_redis_from_config(vars(importlib.import_module("settings")))
else:
    connection = Redis.from_url(os.environ["RQ_REDIS_URL"])
queue = Queue(connection=connection)

# A job whose worker has lost its connection stays in the second or third, until RQ moves it to the last.
places = [queue, queue.intermediate_queue, queue.started_job_registry, queue.failed_job_registry]
produce(
    lambda number: queue.enqueue(report, "ran", number, job_id=str(number)),
    lambda: [job for place in places for job in place.get_job_ids()],
)
