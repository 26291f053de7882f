"""Celery, with the broker and the results in separate databases."""

import os

from celery import Celery, chain, chord
from common import PATIENCE_SECONDS, url, wait_until, worker

NODE = int(os.environ.get("AT_NODE", 0))
app = Celery("celery_app", broker=url(NODE, 0), backend=url(NODE, 1))


@app.task
def add(a, b):
    return a + b


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True)
def flaky(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


def main():
    with worker("celery", "--quiet", "--app", "celery_app", "worker", AT_NODE="1"):
        results = [add.delay(n, n) for n in range(100)]
        assert [result.get(PATIENCE_SECONDS) for result in results] == [2 * n for n in range(100)]
        assert chord(add.s(n, 1) for n in range(10))(total.s()).get(PATIENCE_SECONDS) == 55
        assert chain(add.s(1, 2), add.s(3))().get(PATIENCE_SECONDS) == 6
        assert add.apply_async((1, 1), countdown=1, priority=5).get(PATIENCE_SECONDS) == 2
        assert add.delay("x" * 800_000, "y").get(PATIENCE_SECONDS) == "x" * 800_000 + "y"
        assert flaky.delay().get(PATIENCE_SECONDS) == 2
        assert isinstance(add.delay(1, "a").get(PATIENCE_SECONDS, propagate=False), TypeError)
        wait_until("the worker answers a broadcast", app.control.ping)


if __name__ == "__main__":
    main()
