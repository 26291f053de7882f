"""Looks up a node's name in a thread of its own.

`loop.getaddrinfo` would wait behind the program's jobs in the default executor, and a lock would be lost meanwhile.
"""

import asyncio
import contextlib
import ipaddress
import math
import socket
import threading
import time

from ._flag import TaskFlag

# The result of a lookup that was too slow for one attempt serves the next one.
KEPT_SECONDS = 10.0


class Lookup:
    """All new connections to a node share one lookup, so a stuck name server costs one thread for each node."""

    def __init__(self, host: str) -> None:
        self.expires = math.inf
        self._addresses: list[str] = []
        self._error: OSError = TimeoutError("timed out")
        self._ended = TaskFlag()
        try:
            self._addresses = [str(ipaddress.ip_address(host))]
            self._ended.set()
        except ValueError:
            arguments = [host, asyncio.get_running_loop()]
            threading.Thread(target=self._run, args=arguments, name="synod-lookup", daemon=True).start()

    async def addresses(self, timeout: float) -> list[str]:
        await self._ended.wait(timeout)
        if not self._addresses:
            raise self._error.with_traceback(None)
        return self._addresses

    def interrupt(self) -> None:
        self._ended.set()

    def _run(self, host: str, loop: asyncio.AbstractEventLoop) -> None:
        try:
            self._addresses = [str(info[4][0]) for info in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
            self.expires = time.monotonic() + KEPT_SECONDS
        except (OSError, UnicodeError) as error:
            self._error = OSError(str(error))
            self.expires = 0
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(self._ended.set)
