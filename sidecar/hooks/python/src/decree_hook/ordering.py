"""Orders the futures of `wait` and `as_completed`, which the standard library orders by memory address.

They keep the order in which they were passed. Those in a set keep the order in which they were created or last passed.
"""

from __future__ import annotations

import sys
from itertools import chain, count

from .context import command_scope
from .patching import rebind, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import Any

_numbers = count()


def number(future: Any) -> Any:
    """Puts a future after all that were numbered before it, and returns it."""
    try:
        future._decree_order = next(_numbers)
    except AttributeError:
        pass  # It is not a standard future.
    return future


def _order(future: object) -> int:
    return getattr(future, "_decree_order", -1)


def _arrange(futures: Iterable[Any], convert: Callable[[Any], Any] = lambda future: future) -> list[Any]:
    if isinstance(futures, (set, frozenset)):
        return [convert(future) for future in sorted(futures, key=_order)]
    return [number(convert(future)) for future in dict.fromkeys(futures)]


def _keeping_order(operation: Any) -> Any:
    def method(*args: object) -> Any:
        result = operation(*args)
        return result if result is NotImplemented else _Futures(result)

    return method


class _Futures(set):  # type: ignore[type-arg]
    def __iter__(self) -> Iterator[Any]:
        return iter(sorted(super().__iter__(), key=_order))

    def pop(self) -> Any:
        first = min(super().__iter__(), key=_order, default=None)
        self.remove(first)
        return first

    copy, union, difference = map(_keeping_order, (set.copy, set.union, set.difference))
    intersection, __and__, __or__ = map(_keeping_order, (set.intersection, set.__and__, set.__or__))
    __sub__, __xor__ = map(_keeping_order, (set.__sub__, set.__xor__))


class _Relay:
    """Stands in for a future in `as_completed`. Its hash is its index, so a set of them is in order."""

    _asyncio_future_blocking = False

    def __init__(self, index: int, future: Any) -> None:
        self.index, self.future = index, future

    def __hash__(self) -> int:
        return self.index

    def __getattr__(self, name: str) -> Any:
        return getattr(self.future, name)

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self.callback = lambda _future: callback(self)
        self.future.add_done_callback(self.callback)

    def remove_done_callback(self, _callback: object) -> None:
        self.future.remove_done_callback(self.callback)


class _Completions:
    """The result of `as_completed` in Python 3.13 and later, where `async for` yields the futures themselves."""

    def __init__(self, relays: Any) -> None:
        self._relays = relays

    def __iter__(self) -> Any:
        return self

    __aiter__ = __iter__

    def __next__(self) -> Any:
        return next(self._relays)

    async def __anext__(self) -> Any:
        return (await self._relays.__anext__()).future


def patch_tasks(module: Any) -> None:
    real_wait, real_as_completed = module.wait, module.as_completed

    def applies(fs: object) -> bool:
        # The real functions report a wrong argument.
        return command_scope() is not None and hasattr(fs, "__iter__") and not module.futures.isfuture(fs)

    @replaces(module, "wait")
    async def wait(fs: Any, **kwargs: Any) -> Any:
        if not applies(fs):
            return await real_wait(fs, **kwargs)
        futures = _arrange(fs, module.ensure_future) if sys.version_info < (3, 11) else _arrange(fs)
        done, pending = await real_wait(futures, **kwargs)
        return _Futures(done), _Futures(pending)

    @replaces(module, "as_completed")
    def as_completed(fs: Any, **kwargs: Any) -> Any:
        if not applies(fs):
            return real_as_completed(fs, **kwargs)

        # Before Python 3.13, nothing starts until the caller asks for the first result.
        def start() -> Iterator[_Relay]:
            futures = _arrange(fs, lambda work: module.ensure_future(work, loop=kwargs.get("loop")))
            yield from map(_Relay, count(), futures)

        # A bare generator would be taken for a coroutine.
        relays = real_as_completed(chain(start()), **kwargs)
        return _Completions(relays) if hasattr(relays, "__anext__") else relays

    if hasattr(sys.modules["asyncio"], "wait"):
        rebind({id(real_wait): wait, id(real_as_completed): as_completed})


def patch_futures(module: Any) -> None:
    real_wait, real_as_completed = module.wait, module.as_completed

    @replaces(module, "wait")
    def wait(fs: Any, *args: Any, **kwargs: Any) -> Any:
        if command_scope() is None:
            return real_wait(fs, *args, **kwargs)
        return module.DoneAndNotDoneFutures(*map(_Futures, real_wait(_arrange(fs), *args, **kwargs)))

    @replaces(module, "as_completed")
    def as_completed(fs: Any, timeout: float | None = None) -> Any:
        # While any of them runs, the order is a race between threads.
        if command_scope() is not None:
            fs = _arrange(fs)
            if all(future.done() for future in fs):
                return (future for future in fs)
        return real_as_completed(fs, timeout)

    if hasattr(sys.modules.get("concurrent.futures"), "wait"):
        rebind({id(real_wait): wait, id(real_as_completed): as_completed})
