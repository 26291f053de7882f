# python3 register.py NAME ADDRESS
import signal
import sys
from contextlib import suppress

from synod import Client, Op, UnavailableError, UnknownOutcomeError

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # leaving the block revokes the lease
name, address = sys.argv[1:]
client = Client()
while True:  # serve requests in other threads
    with suppress(UnavailableError, UnknownOutcomeError), client.lease(5, prefix="services/") as lease:
        if client.txn([lease.fence], [Op.put(f"services/web/{name}", address, lease=lease.id)]).held:
            lease.wait_lost()
