# python3 nightly.py [COMMAND...]
import signal
import subprocess
import sys

from synod import Client, Op

signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # leaving the block releases the lock
client = Client()
with client.lock("nightly", ttl=5) as lock:
    if not client.get("done/nightly"):
        subprocess.run(sys.argv[1:] or ["date"], check=True)
        if not client.txn([lock.fence], [Op.put("done/nightly", "", ttl=3600)]).held:
            sys.exit("the lock was lost")
