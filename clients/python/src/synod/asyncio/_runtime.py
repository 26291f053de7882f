"""The runtime of the asyncio client: tasks, and channels on the event loop."""

import asyncio
import contextlib
import math
import threading
import time
import weakref
from collections.abc import Callable

from .._channel import LEFT
from .._dial import Link
from .._runtime import CLEANUP_SECONDS_MAX, Job
from ._channel import TaskChannel


class TaskFlag:
    def __init__(self) -> None:
        self._event = asyncio.Event()
        self.set = self._event.set
        self.is_set = self._event.is_set

    async def wait(self, timeout: float) -> None:
        end = time.monotonic() + timeout
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if timeout == math.inf else timeout):
                    await self._event.wait()
            # Some loops, such as uvloop, fire a timer a little early.
            if self.is_set() or (timeout := end - time.monotonic()) <= 0:
                return


class TaskRuntime:
    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._channels: weakref.WeakSet[TaskChannel] = weakref.WeakSet()
        self._jobs: set[asyncio.Task[object]] = set()
        self._cleanups: set[asyncio.Task[object]] = set()

    def __del__(self) -> None:
        """The loop would keep the connections of a client that is dropped without `close`."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            for channel in self._channels:
                if self._loop and channel.is_own():
                    self._loop.call_soon_threadsafe(channel.fail, LEFT)

    def flag(self) -> TaskFlag:
        return TaskFlag()

    def spawn(self, job: Job) -> None:
        self._start(job, self._jobs)

    async def offload[T](self, function: Callable[[], T]) -> T:
        """In the default executor, a dial would wait behind the program's jobs, and a lock would be lost meanwhile."""
        loop = asyncio.get_running_loop()
        done = TaskFlag()
        results: list[T] = []

        def work() -> None:
            try:
                results.append(function())
            finally:
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(done.set)

        threading.Thread(target=work, name="synod", daemon=True).start()
        await done.wait(math.inf)
        return results.pop()

    async def channel(self, link: Link, node: int) -> TaskChannel:
        channel = TaskChannel(link, node)
        self._channels.add(channel)
        await asyncio.get_running_loop().create_connection(lambda: channel, sock=link.socket)
        return channel

    async def clean_up(self, job: Job, patience: float | None) -> None:
        await asyncio.wait([self._start(job, self._cleanups)], timeout=patience)

    async def close(self, closing: Job) -> None:
        """Delays a cancellation until it is done, since the loop may end right after. anyio cancels at every await."""
        task = asyncio.create_task(self._close(closing), name="synod")
        cancellation = None
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError as error:
                cancellation = error
        if cancellation:
            raise cancellation
        task.result()

    async def _close(self, closing: Job) -> None:
        await closing
        if self._cleanups:
            await asyncio.wait(self._cleanups, timeout=CLEANUP_SECONDS_MAX)

        while tasks := self._jobs | self._cleanups:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        await asyncio.sleep(0)  # the loop now closes the sockets

    def _start(self, job: Job, tasks: set[asyncio.Task[object]]) -> asyncio.Task[object]:
        # The first job chooses the loop, so that a client can be created before it.
        self._loop = self._loop or asyncio.get_running_loop()
        if self._loop is not asyncio.get_running_loop():
            job.close()
            raise RuntimeError("this client was first used in another event loop: create one client for each loop")

        task = asyncio.create_task(job, name="synod")
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task
