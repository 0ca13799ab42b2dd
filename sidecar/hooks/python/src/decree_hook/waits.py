"""Advances a command's clock by the nominal duration of a blocking wait that expires."""

from __future__ import annotations

from .clock import advance, keep_real_time
from .context import command_scope
from .patching import replace_builtins, replaces
from .ticking import detector

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def patch_wait(
    owner: object,
    name: str,
    position: int,
    *,
    keyword: str = "timeout",
    error: type[BaseException] | tuple[()] = (),
    expired: Callable[[Any, Any], bool] | None = None,
) -> None:
    """Patches a function whose duration is the argument at `position`, or the one named `keyword`.

    The wait has expired if it raises `error`, or if `expired(arguments, result)` is true.
    """
    original = getattr(owner, name)

    @replaces(owner, name)
    def wait(*args: Any, **kwargs: Any) -> Any:
        seconds = args[position] if len(args) > position else kwargs.get(keyword)
        scope = None if seconds is None else command_scope()
        if scope is None:
            detector.note_wait(seconds)
            return original(*args, **kwargs)
        try:
            result = original(*args, **kwargs)
        except error:
            advance(scope, seconds)
            raise
        if expired is not None and expired(args, result):
            advance(scope, seconds)
        return result


def patch_select(module: Any) -> None:
    original = module.select

    def select(_: object, readers: Any, writers: Any, errors: Any, timeout: float | None = None, /) -> Any:
        detector.note_wait(timeout)
        ready = original(readers, writers, errors, timeout)
        if not any(ready):
            advance(command_scope(), timeout)
        return ready

    replace_builtins(module, select)


def patch_subprocess(module: Any) -> None:
    # `Popen.wait` polls with short sleeps, whose number depends on the speed of the child process.
    keep_real_time(module)
    patch_wait(module.Popen, "wait", 1, error=module.TimeoutExpired)
    patch_wait(module.Popen, "communicate", 2, error=module.TimeoutExpired)


def patch_gevent(module: Any) -> None:
    patch_wait(module, "sleep", 0, keyword="seconds", expired=lambda _args, _result: True)
