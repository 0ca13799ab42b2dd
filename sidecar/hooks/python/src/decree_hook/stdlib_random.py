"""Makes every unseeded `random.Random` draw from a Mersenne Twister that belongs to the current command.

The generator's own state is never used, so neither reads nor a restore can shift what a command gets.
"""

from __future__ import annotations

import _random
import os
from types import SimpleNamespace

from .checkpoints import rewind, with_checkpoint
from .entropy import for_checkpoint, for_simulation
from .generator import Entropy
from .patching import rebind, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

_Twister: Any = _random.Random


def _seeded(seed: int) -> Any:
    # Before Python 3.11 the constructor derives another state from the same seed.
    twister = _Twister.__new__(_Twister)
    twister.seed(seed)
    return twister


# The state that an unseeded generator reports. Snapshots contain it, so it must never change.
_UNSEEDED_STATE = _seeded(int.from_bytes(b"decree: unseeded generator", "big")).getstate()


def _twister(entropy: Entropy) -> Any:
    return _seeded(entropy.integer("random", 32))


def _save_position(twister: Any) -> Callable[[], object]:
    position = twister.getstate()
    return lambda: twister.setstate(position)


def patch_random(module: Any) -> None:
    cls = module.Random
    real_random, real_getrandbits = _Twister.random, _Twister.getrandbits
    real_seed, real_gauss, real_getstate, real_setstate = cls.seed, cls.gauss, cls.getstate, cls.setstate
    cls._decree_unseeded = False

    @replaces(cls, "random")
    def random(self: Any) -> Any:
        return real_random(for_simulation().shared(_twister) if self._decree_unseeded else self)

    @replaces(cls, "getrandbits")
    def getrandbits(self: Any, k: int, /) -> Any:
        return real_getrandbits(for_simulation().shared(_twister) if self._decree_unseeded else self, k)

    @replaces(cls, "seed")
    def seed(self: Any, a: object = None, version: int = 2) -> None:
        real_seed(self, a, version)
        self._decree_unseeded = a is None

    @replaces(cls, "gauss")
    def gauss(self: Any, *args: Any, **kwargs: Any) -> Any:
        # `gauss` computes two values and keeps one for the next call, which may belong to another request.
        if self._decree_unseeded or isinstance(self, module.SystemRandom):
            self = SimpleNamespace(random=self.random, gauss_next=None)
        return real_gauss(self, *args, **kwargs)

    @replaces(cls, "getstate")
    def getstate(self: Any) -> Any:
        if not self._decree_unseeded:
            return real_getstate(self)
        restore = for_checkpoint().checkpoint(_twister, "random", _save_position)
        return with_checkpoint((self.VERSION, _UNSEEDED_STATE, None), restore)

    @replaces(cls, "setstate")
    def setstate(self: Any, state: Any) -> None:
        real_setstate(self, state)
        self._decree_unseeded = tuple(state[1]) == _UNSEEDED_STATE
        rewind(state)

    # Like the built-ins, these have no module, so that a serializer refuses them instead of naming the hook.
    for function in (cls.random, cls.getrandbits):
        function.__module__ = None

    # The module's functions are methods that were bound to its hidden generator before the patch.
    hidden = module._inst
    hidden._decree_unseeded = True
    names = ("random", "getrandbits", "seed", "gauss", "getstate", "setstate")
    stale = [getattr(module, name) for name in names]
    rebind({id(function): getattr(hidden, name) for name, function in zip(names, stale)})
    os.register_at_fork(after_in_child=hidden.seed)
