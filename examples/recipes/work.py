# python3 work.py [COMMAND...]
import signal
import subprocess
import sys
import time
from contextlib import suppress

from synod import Client, Entry, If, Lock, LockLostError, Op, UnavailableError, UnknownOutcomeError

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # leaving a block releases its lock
client, command = Client(), sys.argv[1:] or ["echo"]


def take(failed: set[str]) -> tuple[Entry, Lock] | None:
    """Locks the oldest free job. The workers line up for that, or they would all race for the same one."""
    with client.lock("jobs/line", ttl=5, strict=False):
        # The locks are read first, because a finished job is deleted before its lock.
        taken = failed | {lock.key.removeprefix("lock/") for lock in client.list("lock/jobs/", keys_only=True)}
        for job in client.list("jobs/", limit=len(taken) + 1):
            if job.key not in taken and (lock := client.try_lock(job.key, ttl=5)):
                return job, lock
    return None


def work() -> bool:
    """Runs up to 100 jobs, and none of them twice. Returns whether it could go on."""
    failed: set[str] = set()
    for _ in range(100):
        if not (taken := take(failed)):
            return False
        job, lock = taken
        with lock:
            if subprocess.call([*command, job.value]) == 0:
                client.txn([lock.fence, If.exists(job.key)], [Op.delete(job.key), Op.incr("jobs-done")])
            else:
                failed.add(job.key)
    return not failed


while True:
    with suppress(LockLostError, UnavailableError, UnknownOutcomeError):
        while work():
            pass
    time.sleep(1)
