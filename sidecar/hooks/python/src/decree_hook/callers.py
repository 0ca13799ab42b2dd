"""Gives each function that draws its own entropy, from generator 4 on.

A process fills a lazy cache in whichever command comes first. Those draws must not shift the command's other values.
The names and the lists here are part of the stored format.
"""

from __future__ import annotations

import sys

from .context import Scope, stream
from .tracers import INTERMEDIARIES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType

    from .generator import Entropy

# Libraries that only draw for their caller. Pydantic does so for a `default_factory`.
_WRAPPERS = (*INTERMEDIARIES, "fastuuid.", "nanoid.", "numpy.", "pydantic.", "shortuuid.", "tempfile.", "uuid6.")
# These belong to the function that runs them. From Python 3.12 on, most have no frame.
_COMPREHENSIONS = ("<dictcomp>", "<genexpr>", "<listcomp>", "<setcomp>")
# A program can generate any number of functions.
_MAX_CACHED_NAMES = 10_000

_names: dict[tuple[str, str], str] = {}


def caller_stream(scope: Scope) -> Entropy:
    """Returns the entropy for a draw by the calling code, which runs in a command's `scope`."""
    entropy = stream(scope)
    return entropy.for_caller(_caller()) if scope.request.capabilities.caller_entropy else entropy


def job_stream(entropy: Entropy) -> Entropy:
    """Returns the entropy for a draw by the calling code, which runs in a child process's job with this `entropy`."""
    return entropy.for_caller(_caller())


def _caller() -> str:
    frame = sys._getframe(2).f_back
    while frame is not None:
        code = frame.f_code
        key = code.co_filename, code.co_name
        name = _names.get(key)
        if name is None:
            if len(_names) >= _MAX_CACHED_NAMES:
                _names.clear()
            name = _names[key] = _name(frame)
        if name:
            return name
        frame = frame.f_back
    return ""


def _name(frame: FrameType) -> str:
    """Returns a name such as `views.py:create`, or an empty string for a function that draws for its caller.

    The module's name would depend on how the program is started, and a qualified name on the version of Python.
    """
    path = frame.f_code.co_filename
    function = frame.f_code.co_name
    if function in _COMPREHENSIONS:
        return ""
    if path.startswith("<"):
        # The label of generated code may contain a counter. A dataclass's constructor only calls its factories.
        return "" if function == "__init__" else f":{function}"
    if f"{frame.f_globals.get('__name__')}.".startswith(_WRAPPERS):
        return ""
    return f"{path.rpartition('/')[2]}:{function}"
