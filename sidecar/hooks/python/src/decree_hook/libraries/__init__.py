"""Covers libraries that have their own clock, entropy or state, and warns about those that are not covered.

Under generator 1 the covered native functions never gave repeatable values. They now do, from streams of their own, so
that all other values stay as they were. A version of a library that lacks what is patched here is left alone.
"""

from __future__ import annotations

import sys

from ..context import Scope, stream
from ..patching import named_like, rebind
from ..tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def warn(module: str, values: str) -> None:
    """Does not use `warnings`, whose filters could hide the message or make the import fail."""
    try:
        sys.stderr.write(
            f"decree: warning: the hook does not cover {values} in {module}. "
            "Replicas diverge if a command stores or returns them.\n"
        )
    except (AttributeError, OSError, ValueError):
        pass  # The process has no standard error.


def random_bytes(scope: Scope, size: int) -> bytes:
    """From generator 2 on, these are the bytes of `os.urandom`, which the libraries' pure-Python versions call."""
    return stream(scope).draw("native" if scope.request.generator == 1 else "bytes", size)


class _Function:
    """Like the native function that it replaces, it does not bind to an instance, and is pickled by name."""

    def __init__(self, original: Any, correct: Callable[..., Any]) -> None:
        self.__wrapped__, self._correct = original, correct

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        result, scope = self.__wrapped__(*args, **kwargs), caller_scope()
        return result if scope is None else self._correct(scope, result, *args, **kwargs)

    def __reduce__(self) -> Any:
        return self.__wrapped__.__name__


def correct_results(module: Any, corrections: dict[str, Callable[..., Any]]) -> None:
    """During a command, replaces each named native function's result by `correct(scope, result, *arguments)`.

    The real function runs first, so it validates the arguments as usual.
    """
    changes: dict[int, object] = {}
    for name, correct in corrections.items():
        original = getattr(module, name, None)
        if type(original) is type(len):
            changes[id(original)] = named_like(original, _Function(original, correct))
    rebind(changes)
