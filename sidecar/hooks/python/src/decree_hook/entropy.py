"""The generator, and the operating system's random bytes.

The generator is a stored format. A replay must give the same values years later, so neither `draw`, nor a
stream name, nor the way in which a function uses its draws may change within a version. In version 1 all of a
command's work shares its entropy. In version 2 concurrent work has forks of it. Version 3 has the values of
version 2, for commands that may overlap.
"""

from __future__ import annotations

import os
from contextvars import ContextVar

from . import context
from .patching import replace_builtins
from .tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any, TypeVar

    T = TypeVar("T")

_MAX_LINEAGE = 32

real_urandom = os.urandom


class Entropy:
    """Independent streams of bytes from one seed. Without a seed, the bytes are the operating system's."""

    __slots__ = ("_counters", "_lineage", "_seed", "_shared")

    def __init__(self, seed: bytes | None) -> None:
        self._seed = seed
        # The seeds of the nearest ancestors. A task that starts its own successor has ever more.
        self._lineage: tuple[bytes | None, ...] = ()
        self._counters: dict[str, Iterator[int]] = {}
        self._shared: dict[object, Any] = {}

    def draw(self, stream: str, size: int) -> bytes:
        """Returns SHAKE256(seed || stream || 0x00 || counter), and increments the stream's counter."""
        if self._seed is None:
            return real_urandom(size)
        # Both `setdefault` and `next` are atomic, so two threads never get the same bytes.
        index = next(self._counters.setdefault(stream, iter(range(1 << 62))))
        return _shake(b"%b%b\0%b" % (self._seed, stream.encode(), index.to_bytes(8, "big")), size)

    def integer(self, stream: str, size: int) -> int:
        """Returns a draw of `size` bytes as a big-endian number."""
        return int.from_bytes(self.draw(stream, size), "big")

    def fork(self, stream: str) -> Entropy:
        """Returns independent entropy, whose seed is the next 32 bytes of `stream`."""
        child = Entropy(self.draw(stream, 32))
        child._lineage = (self._seed, *self._lineage[: _MAX_LINEAGE - 1])
        return child

    def descends_from(self, other: Entropy) -> bool:
        return other._seed in self._lineage

    def shared(self, create: Callable[[Entropy], T]) -> T:
        """Returns the one object that `create` derives from this entropy, such as a fast generator."""
        value: T | None = self._shared.get(create)
        if value is None:
            value = self._shared.setdefault(create, create(self))
        return value


_shake_256: Any = None


def _shake(data: bytes, size: int) -> bytes:
    global _shake_256
    if _shake_256 is None:
        try:
            _shake_256 = __import__("_sha3").shake_256  # It is faster than OpenSSL's for short inputs.
        except ImportError:
            _shake_256 = __import__("hashlib").shake_256
    digest: bytes = _shake_256(data).digest(size)
    return digest


_STARTUP = Entropy(bytes(32))
_REAL = Entropy(None)

# The sequence of the module that is being imported. The list is emptied afterward, because tasks inherit it.
importing: ContextVar[list[Entropy] | None] = ContextVar("decree_importing", default=None)

# A child process must not repeat its parent's values.
os.register_at_fork(after_in_child=_REAL._shared.clear)


def for_import(module: str) -> Entropy:
    """Returns the fixed sequence of a module that is imported after start-up, as Django imports its views."""
    return Entropy(b"import\0%b\0" % module.encode(errors="replace"))


def for_simulation() -> Entropy:
    """Returns the source of non-cryptographic values: the command, a fixed sequence, or real entropy."""
    scope = caller_scope()
    if scope is not None:
        return context.stream(scope)
    if not context.process.serving:
        return _STARTUP
    return next(iter(importing.get() or ()), _REAL)


def for_secrets() -> Entropy:
    """Returns the source of cryptographic values: the command, or real entropy."""
    scope = caller_scope()
    return _REAL if scope is None else context.stream(scope)


def patch_os(module: Any) -> None:
    real_getrandom: Any = getattr(module, "getrandom", None)

    def urandom(_: object, size: int, /) -> bytes:
        real = real_urandom(size)  # This also raises the usual errors for a bad size.
        scope = caller_scope()
        return real if scope is None else context.stream(scope).draw("bytes", len(real))

    def getrandom(_: object, size: int, flags: int = 0) -> bytes:
        if caller_scope() is not None:
            return urandom(None, size)
        real: bytes = real_getrandom(size, flags)
        return real

    replace_builtins(module, urandom, getrandom)
