"""Runs the commands of `driver.py` on the asyncio client, whose event loop has a thread of its own."""

import asyncio
import inspect
import sys
import threading

import driver
import synod.asyncio

loop = asyncio.new_event_loop()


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


threading.Thread(target=loop.run_forever, daemon=True).start()
with Blocking(Client(timeout=int(sys.argv[1]) / 1000)) as client:
    driver.serve(client)
