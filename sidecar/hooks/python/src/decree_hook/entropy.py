"""Chooses the entropy that the calling code gets, and patches the operating system's random bytes.

The seeds and the stream name here are part of the stored format that `generator` describes.
"""

from __future__ import annotations

import os
from contextvars import ContextVar

from . import context, seed
from .callers import caller_stream, job_stream
from .generator import Entropy, real_urandom
from .patching import replace_builtins
from .tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


class Sequence:
    """The fixed sequence of start-up, or of a module that is imported later, as Django imports its views."""

    __slots__ = ("_created", "_module")

    def __init__(self, module: str | None = None) -> None:
        self._module = module
        self._created: list[Entropy] = []

    def entropy(self) -> Entropy:
        """Only a process that draws waits for the seed."""
        if not self._created:
            if self._module is None:
                self._created.append(Entropy(seed.read() or bytes(32)))
            else:
                self._created.append(Entropy(b"%bimport\0%b\0" % (seed.read(), self._module.encode(errors="replace"))))
        return self._created[0]


_STARTUP = Sequence()
_REAL = Entropy(None)

# The sequence of the module that is being imported. The list is emptied afterward, because tasks inherit it.
importing: ContextVar[list[Sequence] | None] = ContextVar("decree_importing", default=None)

# A child process must not repeat its parent's values.
os.register_at_fork(after_in_child=_REAL._shared.clear)


def for_simulation() -> Entropy:
    """Returns the source of non-cryptographic values: the command, its job, a fixed sequence, or real entropy."""
    scope = caller_scope()
    if scope is not None:
        return caller_stream(scope)
    if not context.process.serving:
        return _STARTUP.entropy()
    job = context.process.job_entropy
    if job is not None and not importing.get():
        return job_stream(job)
    sequence = next(iter(importing.get() or ()), None)
    return _REAL if sequence is None else sequence.entropy()


def for_checkpoint() -> Entropy:
    """Like `for_simulation`, but returns the entropy from which that of each calling function is derived."""
    scope = caller_scope()
    if scope is not None:
        return context.stream(scope)
    job = context.process.job_entropy
    return for_simulation() if job is None or importing.get() else job


def for_secrets() -> Entropy:
    """Returns the source of cryptographic values: the command, or real entropy."""
    scope = caller_scope()
    return _REAL if scope is None else caller_stream(scope)


def patch_os(module: Any) -> None:
    real_getrandom: Any = getattr(module, "getrandom", None)

    def urandom(_: object, size: int, /) -> bytes:
        real = real_urandom(size)  # This also raises the usual errors for a bad size.
        scope = caller_scope()
        return real if scope is None else caller_stream(scope).draw("bytes", len(real))

    def getrandom(_: object, size: int, flags: int = 0) -> bytes:
        if caller_scope() is not None:
            return urandom(None, size)
        real: bytes = real_getrandom(size, flags)
        return real

    replace_builtins(module, urandom, getrandom)
