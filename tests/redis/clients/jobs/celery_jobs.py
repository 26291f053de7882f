"""A Celery task, and its producer."""

import json
import time

from celery import Celery

from producer import HAS_SETTINGS, produce, report

app = Celery("celery_jobs")
if HAS_SETTINGS:
    app.config_from_object("settings")


@app.task(name="job")
def job(number):
    time.sleep(0.02)
    report("ran", number)


def unacknowledged():
    """Celery delivers these again after its visibility timeout."""
    with app.connection_for_read() as connection:
        entries = connection.default_channel.client.hvals("unacked")
    return [json.loads(entry)[0]["headers"]["id"] for entry in entries]


if __name__ == "__main__":
    produce(lambda number: job.apply_async((number,), task_id=str(number)), unacknowledged)
