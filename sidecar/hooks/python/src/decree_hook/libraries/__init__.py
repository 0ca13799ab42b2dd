"""Covers libraries that have their own clock, entropy or state, and warns about those that are not covered.

Under generator 1 the covered native functions never gave repeatable values. They now do, from streams of their own, so
that all other values stay as they were. A version of a library that lacks what is patched here is left alone,
except that an unknown signer fails the hook, because its nonces could repeat.
"""

from __future__ import annotations

from .. import report
from ..callers import caller_stream
from ..context import Scope
from ..patching import named_like, replace_builtins
from ..tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def warn(module: str, values: str) -> None:
    report.warn(f"the hook does not cover {values} in {module}. Replicas diverge if a command stores or returns them.")


def random_bytes(scope: Scope, size: int) -> bytes:
    """From generator 2 on, these are the bytes of `os.urandom`, which the libraries' pure-Python versions call."""
    return caller_stream(scope).draw("bytes" if scope.request.capabilities.native_urandom else "native", size)


def correct_results(module: Any, corrections: dict[str, Callable[..., Any]]) -> None:
    """During a command, replaces each named native function's result by `correct(scope, result, *arguments)`.

    The real function runs first, so it validates the arguments as usual.
    """

    def corrected(original: Any, correct: Callable[..., Any]) -> Callable[..., Any]:
        def function(_: object, /, *args: Any, **kwargs: Any) -> Any:
            result, scope = original(*args, **kwargs), caller_scope()
            return result if scope is None else correct(scope, result, *args, **kwargs)

        return named_like(original, function)

    native = [name for name in corrections if type(getattr(module, name, None)) is type(len)]
    replace_builtins(module, *(corrected(getattr(module, name), corrections[name]) for name in native))
