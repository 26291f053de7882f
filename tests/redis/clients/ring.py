"""A ring of django-redis, with the settings in the variable SETTINGS. tests/redis/ring.rs runs it.

It reads lines of the form `get KEY` or `set KEY VALUE`, and answers each with one line.
"""

import os
import sys

from django.conf import settings
from django.core.cache import caches
from redis import RedisError

documented = {}
exec(os.environ["SETTINGS"], documented)
settings.configure(CACHES=documented["CACHES"])

for line in sys.stdin:
    command, *arguments = line.split()
    try:
        answer = getattr(caches["default"], command)(*arguments)
    except RedisError as error:
        answer = f"error: {error!r}"
    print(answer, flush=True)
