# python3 work.py [COMMAND...]
import signal
import subprocess
import sys
import time
from contextlib import suppress
from itertools import islice

from synod import Client, LockLostError, Op, UnavailableError, UnknownOutcomeError

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # leaving the block releases the lock
client, command = Client(), sys.argv[1:] or ["echo"]
while True:
    with suppress(LockLostError, UnavailableError, UnknownOutcomeError):
        for job in list(islice(client.list("jobs/"), 100)):
            if lock := client.try_lock(job.key, ttl=5):
                with lock:
                    # Another worker may have finished the job since the list.
                    if client.get(job.key) and subprocess.call([*command, job.value]) == 0:
                        client.txn([lock.fence], [Op.delete(job.key), Op.incr("jobs-done")])
    time.sleep(1)
