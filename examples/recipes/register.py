# python3 register.py NAME ADDRESS
import signal
import sys
from contextlib import suppress

from synod import Client, Op, UnavailableError, UnknownOutcomeError

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # `finally` then revokes the lease
name, address = sys.argv[1:]
client = Client()
lease = None
try:
    while True:  # serve requests in other threads
        with suppress(UnavailableError, UnknownOutcomeError):
            # A lost lease is not released: it keeps the address listed until the new one has the key.
            if not (lease and lease.held):
                lease = client.lease(5, prefix="services/")
            if client.txn([lease.fence], [Op.put(f"services/web/{name}", address, lease=lease.id)]).held:
                lease.wait_lost()
            else:
                lease.release()
finally:
    if lease:
        lease.release()
