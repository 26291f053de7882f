"""What the Python applications share. tests/support/jobs.rs describes what they read and print."""

import os
import sys

HAS_SETTINGS = "SETTINGS" in os.environ


def report(*words):
    """Bypasses sys.stdout, which Celery redirects to its log."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def produce(send, kept):
    for line in sys.stdin:
        number = int(line)
        try:
            send(number)
        except Exception as error:  # noqa: BLE001 - the test counts errors of any kind
            report("failed", number, repr(error))
        else:
            report("sent", number)
    for number in kept():
        report("kept", int(number))
