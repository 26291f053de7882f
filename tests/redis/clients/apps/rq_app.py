"""RQ, with its scheduler and registries."""

import operator
from datetime import timedelta

from common import url, wait_until, worker
from redis import Redis
from rq import Queue, Retry, Worker

connection = Redis.from_url(url(0))
queue = Queue(connection=connection)

with worker("rq.cli", "worker", "--quiet", "--with-scheduler", "--url", url(1)):
    jobs = [queue.enqueue(operator.mul, n, n) for n in range(20)]
    jobs.append(queue.enqueue(operator.mul, 20, 20, depends_on=jobs[-2:]))
    jobs.append(queue.enqueue_in(timedelta(seconds=1), operator.mul, 21, 21))
    failing = queue.enqueue(operator.truediv, 1, 0, retry=Retry(max=1))
    wait_until("all jobs finish", lambda: all(job.get_status() == "finished" for job in jobs))
    assert [job.return_value() for job in jobs] == [n * n for n in range(22)]
    wait_until("a job fails", lambda: failing in queue.failed_job_registry)
    assert "ZeroDivisionError" in failing.latest_result().exc_string
    assert (len(queue), queue.finished_job_registry.count, Worker.count(connection)) == (0, 22, 1)
