"""The generator, which derives streams of bytes from a seed.

The generator is a stored format. A replay must give the same values years later, so neither `draw`, nor a
stream name, nor the way in which a function uses its draws may change within a version. The module `capabilities`
lists what each version adds.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any, TypeVar

    T = TypeVar("T")

_MAX_LINEAGE = 32

real_urandom = os.urandom


class Entropy:
    """Independent streams of bytes from one seed. Without a seed, the bytes are the operating system's."""

    __slots__ = ("_callers", "_counters", "_lineage", "_seed", "_shared")

    def __init__(self, seed: bytes | None) -> None:
        self._seed = seed
        # The seeds of the nearest ancestors. A task that starts its own successor has ever more.
        self._lineage: tuple[bytes | None, ...] = ()
        self._counters: dict[str, Iterator[int]] = {}
        self._shared: dict[object, Any] = {}
        self._callers: dict[str, Entropy] = {}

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

    def for_caller(self, name: str) -> Entropy:
        """Returns the one entropy of a calling function, whose seed is SHAKE256(seed || "caller/" || name)."""
        child = self._callers.get(name)
        if child is None:
            seed = self._seed and _shake(b"%bcaller/%b" % (self._seed, name.encode(errors="replace")), 32)
            child = self._callers.setdefault(name, Entropy(seed))
        return child

    def tag(self) -> str:
        """Identifies this entropy without drawing from it: 16 bytes of SHAKE256(seed || "tag"), in hexadecimal."""
        return _shake(b"%btag" % (self._seed or b""), 16).hex()

    def checkpoint(
        self, create: Callable[[Entropy], T], stream: str, save: Callable[[T], Callable[[], object]]
    ) -> Callable[[], None]:
        """Returns a function that rewinds the shared generators of this entropy and of its calling functions.

        `create` seeds such a generator from `stream`. `save` returns a function that rewinds one generator.
        """
        users = [child for child in list(self._callers.values()) if create in child._shared]
        saved = {entropy: entropy.shared(create) for entropy in (self, *users)}
        rewinds = [save(generator) for generator in saved.values()]

        def restore() -> None:
            for child in list(self._callers.values()):
                child._shared.pop(create, None)
                child._counters.pop(stream, None)
            for entropy, generator in saved.items():
                entropy._shared[create] = generator
            for rewind in rewinds:
                rewind()

        return restore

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
