"""Makes every unseeded NumPy generator draw from a PCG64 that belongs to the current command.

A bit generator is unseeded if its seed sequence took its entropy from the system. The hook supplies that entropy
and marks it, and the mark is inherited by spawned generators.
"""

from __future__ import annotations

import sys

from .checkpoints import rewind, with_checkpoint
from .entropy import for_checkpoint, for_simulation
from .generator import Entropy
from .patching import extend_type, named_like, rebind

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# The bits above the usual 128 in the entropy of an unseeded generator. Snapshots contain them.
_MARK = int.from_bytes(b"unseeded", "big")

_BIT_GENERATORS = ("MT19937", "PCG64", "PCG64DXSM", "Philox", "SFC64")
_NOT_DRAWS = ("seed", "get_state", "set_state", "spawn")


class _Seed:
    """Fills the state of a bit generator from one draw, which is much faster than NumPy's seed sequence."""

    def __init__(self, entropy: Entropy) -> None:
        self._entropy = entropy

    def generate_state(self, n_words: int, dtype: object) -> Any:
        return sys.modules["numpy"].frombuffer(self._entropy.draw("numpy", 8 * n_words), "<u8").astype(dtype)


class _Generators:
    """The interfaces to the bit generator that stands in for all unseeded ones."""

    def __init__(self, entropy: Entropy) -> None:
        random = sys.modules["numpy.random"]
        self.bits = random.PCG64(_Seed(entropy))
        self.modern = random.Generator(self.bits)
        self.legacy = random.RandomState(self.bits)

    def save_position(self) -> Callable[[], object]:
        position = self.legacy.get_state(legacy=False)
        return lambda: self.legacy.set_state(position)


def _is_unseeded(bits: Any) -> bool:
    entropy = getattr(bits._seed_seq, "entropy", None)
    return type(entropy) is int and entropy >> 128 == _MARK


def _with_checkpoint(state: Any) -> Any:
    return with_checkpoint(state, for_checkpoint().checkpoint(_Generators, "numpy", _Generators.save_position))


def patch_seeding(module: Any) -> None:
    if not hasattr(module, "randbits"):
        raise AttributeError("this version of NumPy seeds its generators in an unknown way")
    # Extensions that use a bit generator through its C interface get the sequence from this seed.
    module.randbits = lambda _bits: _MARK << 128 | for_simulation().integer("numpy-seed", 16)


def _redirect_draws(cls: type, interface: str) -> None:
    def redirect(original: Callable[..., Any]) -> Callable[..., Any]:
        def draw(self: Any, /, *args: Any, **kwargs: Any) -> Any:
            if _is_unseeded(self._bit_generator):
                self = getattr(for_simulation().shared(_Generators), interface)
            return original(self, *args, **kwargs)

        vars(draw)["__wrapped__"] = original
        return named_like(original, draw)

    methods = {name: value for name, value in vars(cls).items() if callable(value) and not name.startswith("_")}
    extend_type(cls, {name: redirect(method) for name, method in methods.items() if name not in _NOT_DRAWS})


def _patch_state(cls: Any) -> None:
    """Makes an unseeded bit generator report a constant state, and become unseeded when given that state."""
    real = vars(cls)["state"]
    reference = cls(_MARK)
    equal = sys.modules["numpy"].array_equal

    def get_state(self: Any) -> Any:
        return _with_checkpoint(real.__get__(reference)) if _is_unseeded(self) else real.__get__(self)

    def set_state(self: Any, state: Any) -> None:
        constant = real.__get__(reference)
        if (
            isinstance(state, dict)
            and state.get("bit_generator") == constant["bit_generator"]
            and all(equal(state["state"][key], value) for key, value in constant["state"].items())
        ):
            if not _is_unseeded(self):
                cls.__init__(self)  # Nothing else can replace the seed sequence.
            rewind(state)
            return
        real.__set__(self, state)
        if _is_unseeded(self):
            cls.__init__(self, self._seed_seq.entropy & (1 << 128) - 1)
            real.__set__(self, state)

    extend_type(cls, {"state": property(get_state, set_state, doc=real.__doc__)})


def _patch_legacy_state(cls: Any) -> None:
    real_seed, real_get_state, real_set_state = cls.seed, cls.get_state, cls.set_state

    def seed(self: Any, seed: object = None) -> None:
        real_seed(self, seed)
        if seed is None:
            self._bit_generator.__init__()

    def get_state(self: Any, legacy: bool = True) -> Any:
        state = real_get_state(self, legacy=legacy)
        return _with_checkpoint(state) if _is_unseeded(self._bit_generator) else state

    def set_state(self: Any, state: Any) -> None:
        real_set_state(self, state)
        rewind(state)

    methods = (seed, get_state, set_state)
    extend_type(cls, {method.__name__: named_like(getattr(cls, method.__name__), method) for method in methods})


def _patch_raw_draws(cls: Any) -> None:
    original = cls.random_raw

    def random_raw(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        return original(for_simulation().shared(_Generators).bits if _is_unseeded(self) else self, *args, **kwargs)

    extend_type(cls, {"random_raw": named_like(original, random_raw)})


def patch_generators(random: Any) -> None:
    random.bit_generator.ISeedSequence.register(_Seed)
    hidden = random.mtrand._rand
    stale = [value for value in vars(random.mtrand).values() if getattr(value, "__self__", None) is hidden]
    for name in _BIT_GENERATORS:
        if hasattr(random, name):
            _patch_state(getattr(random, name))
    _patch_raw_draws(random.BitGenerator)
    _patch_legacy_state(random.RandomState)
    _redirect_draws(random.Generator, "modern")
    _redirect_draws(random.RandomState, "legacy")
    # The legacy functions are methods that were bound to the global generator before the patch.
    rebind({id(function): getattr(hidden, function.__name__) for function in stale})
    if not _is_unseeded(hidden._bit_generator) and hidden._bit_generator._seed_seq is not None:
        hidden.seed()  # NumPy was imported before the hook.
