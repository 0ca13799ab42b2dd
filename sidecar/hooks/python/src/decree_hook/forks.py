"""Gives a piece of concurrent work its own entropy, from generator 2 on.

A parent numbers its children separately for each function that they run. Work that only some replicas start, such as
opening a connection or waiting for an event, therefore does not shift the rest. These names are a stored format.
"""

from __future__ import annotations

from contextvars import Context
from functools import partial
from types import CoroutineType, FunctionType

from .context import Scope, capture
from .tracers import is_tracer

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from typing import Any

_MAX_WRAPPERS = 16
# The variables in which tracers' wrappers hold what they wrap.
_TARGETS = ("coro", "wrapped", "original_func", "fn", "func", "f")


def has_forks(scope: Scope) -> bool:
    return scope.request.is_command and scope.request.capabilities.task_entropy


def fork(kind: str, work: object, args: Sequence[object] = ()) -> Scope | None:
    """Returns the scope for `work`, which is a coroutine, or a function that will be called with `args`."""
    scope = capture()
    if scope is not None and has_forks(scope):
        scope.entropy = scope.entropy.fork(f"{kind}/{work_name(work, args)}")
    return scope


def work_name(work: Any, args: Sequence[object]) -> str:
    for _ in range(_MAX_WRAPPERS):
        if isinstance(work, partial):
            work, args = work.func, (*work.args, *args)
        elif args and type(getattr(work, "__self__", None)) is Context:
            work, args = args[0], args[1:]
        else:
            variables = _wrapper_variables(work, args)
            targets = [variables[name] for name in _TARGETS if variables.get(name) is not None]
            if not targets:
                break
            work, passed = targets[0], variables.get("args")
            args = passed if isinstance(passed, tuple) else args
    name = getattr(work, "__name__", None)
    return name if isinstance(name, str) else type(work).__name__


def _wrapper_variables(work: object, args: Sequence[object]) -> Mapping[str, Any]:
    """Returns the arguments and free variables of a tracer's or AnyIO's wrapper, and nothing for other work."""
    if type(work) is CoroutineType and work.cr_frame is not None:
        module = work.cr_frame.f_globals.get("__name__")
        if is_tracer(module):
            return work.cr_frame.f_locals
        if module == "anyio._core._tasks":
            return {"coro": getattr(work.cr_frame.f_locals.get("self"), "_coro", None)}
    elif type(work) is FunctionType and is_tracer(work.__globals__.get("__name__")):
        code = work.__code__
        variables = dict(zip(code.co_varnames[: code.co_argcount], args))
        cells = zip(code.co_freevars, work.__closure__ or ())
        return {**variables, **{name: cell.cell_contents for name, cell in cells if name in _TARGETS}}
    return {}
