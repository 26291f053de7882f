"""An event whose wait has a timeout. Unlike `asyncio.Event`, it belongs to no loop."""

import asyncio
import math


class TaskFlag:
    def __init__(self) -> None:
        self._is_set = False
        self._waiters: set[asyncio.Future[None]] = set()

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters:
            wake(waiter)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout: float) -> None:
        if self._is_set:
            return
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        timer = None if timeout == math.inf else loop.call_later(timeout, wake, waiter)
        self._waiters.add(waiter)
        try:
            await waiter
        finally:
            self._waiters.remove(waiter)
            if timer:
                timer.cancel()


def wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
