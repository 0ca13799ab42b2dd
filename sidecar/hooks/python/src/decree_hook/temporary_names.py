"""Gives a command's temporary files the same names in every replica, from generator 8 on.

A name can reach a recorded call, as in an upload. All other names are real, because processes may share a directory.
"""

from __future__ import annotations

from .callers import caller_stream
from .generator import real_urandom
from .patching import replaces
from .tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The alphabet and the length of `tempfile`. Here they are part of the stored format.
_CHARACTERS = "abcdefghijklmnopqrstuvwxyz0123456789_"
_LENGTH = 8


def patch_tempfile(module: Any) -> None:
    base, real_next = module._Random, module._RandomNameSequence.__next__
    module._Random = lambda: base(real_urandom(32))

    @replaces(module._RandomNameSequence, "__next__")
    def next_name(self: Any) -> Any:
        scope = caller_scope()
        # Another sequence tests the default directory, once in each process.
        if scope is None or not scope.request.capabilities.temporary_names or self is not module._name_sequence:
            return real_next(self)
        return "".join(_CHARACTERS[byte % len(_CHARACTERS)] for byte in caller_stream(scope).draw("tempfile", _LENGTH))
