"""The settings for `rq worker --config` in docs/redis-failover.md."""

import os

from redis.backoff import ConstantBackoff
from redis.retry import Retry

SENTINEL = {
    "INSTANCES": [tuple(address.split(":")) for address in os.environ["SENTINELS"].split(",")],
    "MASTER_NAME": "synod",
    "SENTINEL_KWARGS": {"socket_timeout": 2, "retry": None},
    "CONNECTION_KWARGS": {"retry": Retry(ConstantBackoff(0.5), 60)},
}
