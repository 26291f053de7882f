"""The iterators of `list`, `watch` and `follow`."""

import asyncio
import contextlib
import functools
import inspect
import types
from collections.abc import AsyncGenerator, Callable
from typing import Any, Protocol, cast

from .._data import Entry
from .._keys import Listing


class Source[T](Protocol):
    async def next(self) -> T | None:
        """None: there are no more items. A cancellation loses no item."""

    def must_open(self) -> bool:
        """Whether `next` first opens a stream, which a cancellation would undo."""

    def close(self) -> None:
        """Ends the watch, if there is one."""


class Items[T](AsyncGenerator[T]):
    """An async generator that survives the cancellation of a step. A native one would silently end."""

    def __init__(self, source: Source[T]) -> None:
        self._source = source
        self._loop: asyncio.AbstractEventLoop | None = None
        self._opening: asyncio.Task[T | None] | None = None
        self._is_running = False
        self._has_ended = False

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Programs recognize these iterators with `inspect.isasyncgen`."""
        return types.AsyncGeneratorType

    async def asend(self, value: None) -> T:
        self._check_idle()
        self._loop = asyncio.get_running_loop()
        self._is_running = True
        try:
            if self._has_ended or (item := await self._next()) is None:
                raise StopAsyncIteration
            return item
        except asyncio.CancelledError:
            raise
        except BaseException:
            self._end()
            raise
        finally:
            self._is_running = False

    async def athrow(self, kind: Any, value: Any = None, traceback: Any = None) -> T:
        self._check_idle()
        self._end()
        raise value if isinstance(value, BaseException) else kind

    def __del__(self) -> None:
        if self._loop:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(disconnect, self._source, self._opening)

    async def _next(self) -> T | None:
        """A step that opens the stream runs in a task, so that it completes even if every wait for it is too short."""
        while self._opening or self._source.must_open():
            if not (step := self._opening):
                step = self._opening = asyncio.create_task(self._source.next(), name="synod")
                step.add_done_callback(lambda it: it.cancelled() or it.exception())  # or the loop logs an unread error
            if not step.done():
                await asyncio.wait([step])
            self._opening = None
            if not step.cancelled():
                return step.result()
        return await self._source.next()

    def _check_idle(self) -> None:
        if self._is_running:
            raise RuntimeError("another task is already waiting for this iterator")

    def _end(self) -> None:
        self._has_ended = True
        disconnect(self._source, self._opening)


def disconnect[T](source: Source[T], opening: asyncio.Task[T | None] | None) -> None:
    if opening:
        opening.cancel()
    source.close()


class Entries(Items[Entry]):
    """Hands out the entries of a page without the cost of a step."""

    def __init__(self, listing: Listing) -> None:
        super().__init__(listing)
        self._unread = listing.unread

    async def __anext__(self) -> Entry:
        return self._unread.pop() if self._unread else await self.asend(None)


class ItemsFunction:
    """A method that returns `Items`. Decorators and mocks recognize it with `inspect.isasyncgenfunction`."""

    def __init__(self, function: Callable[..., object]) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self.__code__ = function.__code__.replace(co_flags=function.__code__.co_flags | inspect.CO_ASYNC_GENERATOR)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return types.FunctionType

    def __getattr__(self, name: str) -> object:
        return getattr(self._function, name)

    def __get__(self, instance: object, owner: type | None = None) -> object:
        return self if instance is None else types.MethodType(self, instance)

    def __call__(self, *arguments: object, **options: object) -> object:
        return self._function(*arguments, **options)


def async_generator_function[F: Callable[..., object]](function: F) -> F:
    return cast(F, ItemsFunction(function))
