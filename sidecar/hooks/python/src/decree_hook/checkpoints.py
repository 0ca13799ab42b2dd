"""Lets a program rewind an unseeded generator, as in `state = getstate(); shuffle(a); setstate(state); shuffle(b)`.

An unseeded generator has no state of its own. It reports a constant state, so that it pickles to the same bytes
in every replica and is still unseeded after a restore. The object that holds this constant also remembers the
position of the shared generator. A copy or a pickle of it does not.
"""

from __future__ import annotations

from .entropy import for_checkpoint

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class _Tuple(tuple):  # type: ignore[type-arg]
    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return tuple, (tuple(self),)


class _Dict(dict):  # type: ignore[type-arg]
    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return dict, (dict(self),)


def with_checkpoint(state: Any, restore: Callable[[], object]) -> Any:
    """Returns an equivalent of `state` for which `rewind` calls `restore`."""
    result = _Dict(state) if isinstance(state, dict) else _Tuple(state)
    vars(result).update(entropy=for_checkpoint(), restore=restore)
    return result


def rewind(state: Any) -> None:
    """Returns to the checkpoint in `state`, unless it comes from another command or from outside this one."""
    if isinstance(state, (_Tuple, _Dict)) and vars(state).get("entropy") is for_checkpoint():
        vars(state)["restore"]()
