"""Advances a command's clock by the nominal duration of an asynchronous sleep, timeout or timer."""

from __future__ import annotations

import sys

from .clock import advance
from .context import Scope, command_scope, current
from .deadlines import remaining
from .forks import fork, has_forks
from .patching import rebind, replaces
from .ticking import detector

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def patch_tasks(module: Any) -> None:
    real_sleep, real_wait, real_wait_for = module.sleep, module.wait, module.wait_for

    @replaces(module, "sleep")
    async def sleep(delay: float, *args: Any, **kwargs: Any) -> Any:
        detector.note_wait(delay)
        result = await real_sleep(delay, *args, **kwargs)
        advance(command_scope(), delay)
        return result

    @replaces(module, "wait")
    async def wait(fs: Any, **kwargs: Any) -> Any:
        done, pending = await real_wait(fs, **kwargs)
        if pending and (not done or kwargs.get("return_when", module.ALL_COMPLETED) == module.ALL_COMPLETED):
            advance(command_scope(), kwargs.get("timeout"))
        return done, pending

    changes: dict[int, object] = {id(real_sleep): sleep, id(real_wait): wait}

    # Later versions build `wait_for` on `asyncio.timeout`, and run the coroutine in the caller's task.
    if sys.version_info < (3, 12):

        @replaces(module, "wait_for")
        async def wait_for(fut: Any, timeout: float | None, **kwargs: Any) -> Any:
            detector.note_wait(timeout)
            scope, inner = command_scope(), current.get()

            # The worker in `wait_for(queue.get(), 1)` must get the scope that came with the item.
            async def decree_inline() -> Any:
                nonlocal inner
                result = await fut
                inner = current.get()
                return result

            is_coroutine = module.coroutines.iscoroutine(fut)
            try:
                result = await real_wait_for(decree_inline() if is_coroutine else fut, timeout, **kwargs)
            except module.exceptions.TimeoutError:
                advance(scope, timeout)
                raise
            finally:
                if is_coroutine and getattr(fut, "cr_frame", None) is not None and fut.cr_await is None:
                    fut.close()  # The task was cancelled before it started.
            current.set(inner)
            return result

        changes[id(real_wait_for)] = wait_for

    if hasattr(sys.modules["asyncio"], "sleep"):
        rebind(changes)


def patch_timeouts(module: Any) -> None:
    real_timeout, real_exit = module.timeout, module.Timeout.__aexit__
    real_timeout_at = module.timeout_at

    @replaces(module, "timeout")
    def timeout(delay: float | None) -> Any:
        detector.note_wait(delay)
        manager, scope = real_timeout(delay), command_scope()
        if scope is not None:
            manager._decree_wait = scope, delay
        return manager

    @replaces(module, "timeout_at")
    def timeout_at(when: float | None) -> Any:
        manager = real_timeout_at(when)
        delay = remaining(when)
        if delay is not None:
            manager._decree_wait = command_scope(), delay
        return manager

    @replaces(module.Timeout, "__aexit__")
    async def leave(self: Any, *error: Any) -> Any:
        try:
            return await real_exit(self, *error)
        finally:
            if self.expired() and hasattr(self, "_decree_wait"):
                advance(*self._decree_wait)

    if hasattr(sys.modules["asyncio"], "timeout"):
        rebind({id(real_timeout): timeout, id(real_timeout_at): timeout_at})


def _patch_timers(loop_class: Any) -> None:
    original = loop_class.call_later

    @replaces(loop_class, "call_later")
    def call_later(self: Any, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:
        scope = command_scope()
        if scope is None or context is not None:
            return original(self, delay, callback, *args, context=context)

        own = fork("timer", callback, args) if has_forks(scope) else scope

        def fire(*args: Any) -> None:
            current.set(own)
            advance(own, delay)
            callback(*args)

        return original(self, delay, fire, *args)


def patch_event_loop(module: Any) -> None:
    _patch_timers(module.BaseEventLoop)


def patch_uvloop(module: Any) -> None:
    _patch_timers(module.Loop)


class _AnyioTimeout:
    """A proxy for one of AnyIO's timeouts that advances the clock if it expires."""

    def __init__(self, manager: Any, scope: Scope, delay: float, clock: Callable[[], float]) -> None:
        vars(self).update(_manager=manager, _scope=scope, _delay=delay, _clock=clock)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._manager, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._manager, name, value)

    def __enter__(self) -> Any:
        vars(self)["_entered"] = self._manager.__enter__()
        return self._entered

    def __exit__(self, *error: object) -> Any:
        try:
            return self._manager.__exit__(*error)
        finally:
            if error[0] is not None and self._entered.cancel_called and self._clock() >= self._entered.deadline:
                advance(self._scope, self._delay)


def patch_anyio(module: Any) -> None:
    def patch(name: str) -> None:
        original = getattr(module, name)

        @replaces(module, name)
        def timeout(delay: float | None, *args: Any, **kwargs: Any) -> Any:
            manager, scope = original(delay, *args, **kwargs), command_scope()
            if scope is None or delay is None:
                return manager
            return _AnyioTimeout(manager, scope, delay, module.current_time)

    patch("move_on_after")
    patch("fail_after")
