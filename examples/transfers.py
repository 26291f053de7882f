# python3 transfers.py [COUNT]
import sys
import time

from synod import Client, If, Op, UnavailableError, UnknownOutcomeError

# Each call retries by itself for the client's timeout, which is 10 s.
CALLS_MAX = 10

client = Client()
count = int(sys.argv[1]) if sys.argv[1:] else 400


def transfer(receipt: str) -> None:
    for _ in range(CALLS_MAX):
        try:
            # The receipt makes it safe to repeat a transfer that may already have run.
            client.txn([If.absent(receipt)], [Op.put(receipt, ""), Op.incr("ann", -1), Op.incr("bob", 1)])
            return
        except (UnavailableError, UnknownOutcomeError) as error:
            print("the call has failed:", error)
    sys.exit(f"no node has answered {CALLS_MAX} calls: check SYNOD_URLS, or raise CALLS_MAX for a longer outage")


for number in range(count):
    transfer(f"receipts/{number}")
    time.sleep(0.02)
balance = client.get("bob")
assert balance and int(balance.value) == count, balance
print(f"each of {count} transfers ran once")
