"""What the Python applications share. tests/redis/applications.rs runs them."""

import contextlib
import os
import subprocess
import sys
import time

PATIENCE_SECONDS = 90
NODES = os.environ["NODES"].split(",")


def url(node, database=0):
    return f"redis://{NODES[node]}/{database}"


def wait_until(what, is_true):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_true():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


def kill_leader():
    """Has the test kill the third node, which leads."""
    input("kill\n")


@contextlib.contextmanager
def worker(*words, **variables):
    """Runs a Python module in this directory until the block ends."""
    process = subprocess.Popen([sys.executable, "-m", *words], cwd=os.path.dirname(__file__), env=os.environ | variables)
    try:
        yield process
        assert process.poll() is None, "the worker has ended"
    finally:
        process.terminate()
        process.wait(PATIENCE_SECONDS)
