# python3 campaign.py ADDRESS
import signal
import sys
from contextlib import suppress

from synod import Client, LockLostError, Op, UnavailableError, UnknownOutcomeError

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # leaving the block releases the lock
client = Client()
while True:
    with (
        suppress(LockLostError, UnavailableError, UnknownOutcomeError),
        client.lock("primary", holder=sys.argv[1], ttl=5) as lock,
    ):
        while lock.held and (result := client.txn([lock.fence], [Op.incr("invoices")])).held:
            print("token", lock.token, "number", result.answers[0].number, flush=True)
            lock.wait_lost(0.5)
