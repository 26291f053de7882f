# python3 publish.py HOST PORT
import sys

from synod import Client, Op

host, port = sys.argv[1:]
Client().txn(then=[Op.put("config/db/host", host), Op.put("config/db/port", port)])
