# python3 enqueue.py TEXT
import sys

import synod

client = synod.Client()
client.put(f"jobs/{client.incr('job-ids'):012}", sys.argv[1])
