"""Starts each of a command's asyncio tasks with its own entropy, and from generator 4 on with a repeatable hash."""

from __future__ import annotations

import sys
from collections.abc import Coroutine
from functools import cache, partial

from .context import Scope, capture, command_scope, current, marked_scope, run_in
from .forks import fork, has_forks
from .ordering import number
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class _Scoped(Coroutine):  # type: ignore[type-arg]
    """A coroutine that keeps its own scope in a context which it may share with other tasks."""

    def __init__(self, coroutine: Any, scope: Scope | None) -> None:
        self._coroutine, self._scope = coroutine, scope

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def _step(self, method: Callable[..., Any], *args: Any) -> Any:
        token = current.set(self._scope)
        try:
            return method(*args)
        finally:
            self._scope = current.get()
            current.reset(token)

    def send(self, value: object = None) -> Any:
        return self._step(self._coroutine.send, value)

    __next__ = send

    def throw(self, *error: Any) -> Any:
        return self._step(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Any:
        return self


@cache
def _with_repeatable_hash(base: Any) -> Any:
    """A task is hashed by its address, so a set of tasks would have another order in each replica."""

    class Task(base):  # type: ignore[misc]
        __module__ = base.__module__
        __qualname__ = base.__qualname__

        def __init__(self, coro: Any, **options: Any) -> None:
            scope = command_scope()
            self._decree_hash = id(self) if scope is None else scope.entropy.integer("hash", 3)
            super().__init__(coro, **options)

        def __hash__(self) -> int:
            return self._decree_hash

    return Task


def _constructor(loop: Any, options: dict[str, Any]) -> Callable[..., Any] | None:
    """Returns what creates a task with a repeatable hash, or None if the loop must create the task."""
    scope = command_scope()
    if scope is None or not scope.request.capabilities.task_hashes:
        return None
    if loop.get_task_factory() is not None or loop.is_closed():
        return None
    if "context" in options and sys.version_info < (3, 11):
        return None  # Only uvloop has this option there.
    # nest_asyncio replaces the class.
    return partial(_with_repeatable_hash(sys.modules["asyncio.tasks"].Task), loop=loop)


def _start(create: Callable[..., Any], coroutine: Any, options: dict[str, Any]) -> Any:
    scope = marked_scope()
    if scope is None:
        return create(coroutine, **options)
    # Before Python 3.12, `wait_for` needs a task for what later versions run in the caller's.
    if not has_forks(scope) or getattr(coroutine, "__name__", None) == "decree_inline":
        return number(create(coroutine, **options))
    child = fork("task", coroutine)
    if options.get("context") is not None and isinstance(coroutine, Coroutine):
        coroutine = _Scoped(coroutine, child)
    return number(run_in(child, create, coroutine, **options))


def _patch_loop(cls: Any) -> None:
    real_create_task, real_create_future, real_call = cls.create_task, cls.create_future, cls.call_soon_threadsafe

    @replaces(cls, "create_task")
    def create_task(self: Any, coro: Any, **options: Any) -> Any:
        return _start(_constructor(self, options) or real_create_task.__get__(self), coro, options)

    @replaces(cls, "create_future")
    def create_future(self: Any) -> Any:
        future = real_create_future(self)
        return future if command_scope() is None else number(future)

    @replaces(cls, "call_soon_threadsafe")
    def call_soon_threadsafe(self: Any, callback: Any, *args: Any, context: Any = None) -> Any:
        scope = command_scope()
        if scope is None or not has_forks(scope):
            return real_call(self, callback, *args, context=context)
        # The calling job may run in a copy of its parent's context, which the callback would inherit.
        return run_in(capture(), real_call, self, callback, *args, context=context)


def patch_event_loop(module: Any) -> None:
    _patch_loop(module.BaseEventLoop)


def patch_uvloop(module: Any) -> None:
    _patch_loop(module.Loop)


def patch_eager_tasks(module: Any) -> None:
    """LangGraph calls the eager factory directly, and AnyIO calls the constructor in its closure."""
    if hasattr(module, "eager_task_factory"):
        (cell,) = module.eager_task_factory.__closure__
        construct = cell.cell_contents
        cell.cell_contents = lambda coro, **options: _start(construct, coro, options)
