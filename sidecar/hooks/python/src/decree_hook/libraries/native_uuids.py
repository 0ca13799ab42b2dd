"""Covers uuid-utils, which LangChain uses, and fastuuid, which LiteLLM uses."""

from __future__ import annotations

from .. import uuids
from ..context import Scope, stream
from . import correct_results

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from ..generator import Entropy


def _native(entropy: Entropy) -> Entropy:
    return entropy.fork("native-uuid")


def _generate(scope: Scope, version: int, *args: int | None) -> int:
    own = scope.copy()
    own.entropy = stream(scope).shared(_native)
    return uuids.generate(own, version, *args)


def _keep(mask: int, real: int, generated: int) -> int:
    return real & mask | generated & ~mask


def _gregorian(version: int) -> Callable[..., int]:
    def generate(scope: Scope, real: int, node: int | None = None, clock_seq: int | None = None, **time: Any) -> int:
        has_time = any(value is not None for value in time.values())
        return _keep(-has_time << 64, real, _generate(scope, version, node and node & (1 << 48) - 1, clock_seq))

    return generate


def _version4(scope: Scope, _real: int) -> int:
    return _generate(scope, 4)


def _version7(scope: Scope, real: int, *args: object, **kwargs: object) -> int:
    """Releases differ in how a caller passes a time, so it is taken from the real result."""
    has_time = any(value is not None for value in (*args, *kwargs.values()))
    return _keep(-has_time << 80, real, _generate(scope, 7))


def _version8(scope: Scope, real: int, a: object = None, b: object = None, c: object = None, **old: object) -> int:
    if old or isinstance(a, bytes):
        return real  # Early releases take all 16 bytes.
    blocks = ((a, (1 << 48) - 1 << 80), (b, 0xFFF << 64), (c, (1 << 62) - 1))
    return _keep(~sum(mask for given, mask in blocks if given is None), real, _generate(scope, 4))


def patch_uuids(module: Any) -> None:
    def one(generate: Callable[..., int]) -> Callable[..., Any]:
        return lambda scope, real, *args, **kwargs: type(real)(int=generate(scope, real.int, *args, **kwargs))

    def many(version: int, convert: Callable[[Any], Any] = lambda value: value) -> Callable[..., Any]:
        return lambda scope, real, *_, **__: [convert(module.UUID(int=_generate(scope, version))) for _ in real]

    def strings(version: int) -> Callable[..., Any]:
        def correct(scope: Scope, real: list[str], *_: object, **__: object) -> Any:
            return many(version, lambda value: str(value) if "-" in real[0] else value.hex)(scope, real)

        return correct

    corrections: dict[str, Callable[..., Any]] = {
        "uuid1": one(_gregorian(1)),
        "uuid_v1mc": one(_gregorian(1)),
        "uuid4": one(_version4),
        "uuid6": one(_gregorian(6)),
        "uuid7": one(_version7),
        "uuid8": one(_version8),
        "_uuid4_int": _version4,
        "_uuid7_int": _version7,
        "uuid4_bulk": many(4),
        "uuid7_bulk": many(7),
        "uuid4_as_strings_bulk": strings(4),
        "uuid7_as_strings_bulk": strings(7),
    }
    correct_results(module, corrections)
