"""Runs the commands of `driver.py` on the asyncio client, whose event loop has a thread of its own."""

import asyncio
import contextlib
import inspect
import sys
import threading

import driver
import synod.asyncio

loop = asyncio.new_event_loop()
tasks = []


async def awaited(awaitable):
    return await awaitable


def blocking(value):
    if inspect.isawaitable(value):
        return blocking(asyncio.run_coroutine_threadsafe(awaited(value), loop).result())
    if inspect.isasyncgen(value):
        return iter(lambda: blocking(anext(value, None)), None)
    if inspect.ismethod(value):
        return lambda *arguments, **options: blocking(value(*arguments, **options))
    return Blocking(value) if isinstance(value, synod.asyncio.Client | synod.asyncio.Lease) else value


class Client(synod.asyncio.Client):
    async def get_together(self, keys):
        return await asyncio.gather(*map(self.get, keys), return_exceptions=True)


class Blocking:
    def __init__(self, target):
        self._target = target

    def __getattr__(self, name):
        return blocking(getattr(self._target, name))

    def __enter__(self):
        return self.__aenter__()

    def __exit__(self, *exception):
        return self.__aexit__(*exception)


async def note_events(client, key, after):
    with contextlib.suppress(synod.CompactedError):
        async for event in client.watch(key, after=after):
            driver.seen.append(event.revision)


async def note_lock(client, name, ttl):
    async with client.lock(name, ttl=ttl, strict=False):
        driver.seen.append(name)


def as_task(function):
    def start(client, *arguments):
        tasks.append(asyncio.run_coroutine_threadsafe(function(client._target, *arguments), loop))
        tasks[-1].add_done_callback(lambda task: task.result())  # prints an exception, which fails the test

    return start


# With a thread for each of thousands of watches, the loop would spend its time waiting for the interpreter's lock.
driver.start_watch = as_task(note_events)
driver.start_waiter = as_task(note_lock)

threading.Thread(target=loop.run_forever, daemon=True).start()
with Blocking(Client(timeout=int(sys.argv[1]) / 1000)) as client:
    driver.serve(client)
