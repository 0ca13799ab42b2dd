"""Derives a command's UUIDs from its clock and the `uuid` stream.

The standard functions for the time-based versions use the MAC address and the last timestamp of the process.
Those versions must increase from one calling function to the next, so only version 4 has a stream for each.
"""

from __future__ import annotations

from itertools import count

from .callers import caller_stream
from .clock import now
from .context import Scope, stream
from .patching import rebind, replaces
from .tracers import caller_scope

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

    from .generator import Entropy

# Intervals of 100 ns from 1582-10-15 to the Unix epoch (RFC 9562, section 5.1).
GREGORIAN_OFFSET = 0x01B21DD213814000
_MULTICAST = 1 << 40


def _ticks(_: Entropy) -> Iterator[int]:
    return count()


def _version7_counter(entropy: Entropy) -> Iterator[int]:
    return count(entropy.integer("uuid", 6) >> 7)


def _gregorian(scope: Scope, node: int | None, clock_seq: int | None) -> tuple[int, int]:
    """Returns the timestamp and the low 64 bits of a version 1 or 6 UUID."""
    entropy = stream(scope)
    drawn = entropy.integer("uuid", 8)
    # With a given node, too few random bits remain to keep the UUIDs of different tasks apart.
    shares_ticks = node is not None and scope.request.capabilities.task_entropy
    ticks = (scope.request.entropy if shares_ticks else entropy).shared(_ticks)
    node = drawn & (1 << 48) - 1 | _MULTICAST if node is None else node
    clock_seq = drawn >> 48 if clock_seq is None else clock_seq
    if not 0 <= node < 1 << 48:
        raise ValueError("node is out of range (need a 48-bit value)")
    return now(scope) // 100 + GREGORIAN_OFFSET + next(ticks), (clock_seq & 0x3FFF) << 48 | node


def _version1(scope: Scope, node: int | None = None, clock_seq: int | None = None) -> int:
    time, low = _gregorian(scope, node, clock_seq)
    return (time & 0xFFFFFFFF) << 96 | (time >> 32 & 0xFFFF) << 80 | (time >> 48 & 0xFFF) << 64 | low


def _version4(scope: Scope) -> int:
    return caller_stream(scope).integer("uuid", 16)


def _version6(scope: Scope, node: int | None = None, clock_seq: int | None = None) -> int:
    time, low = _gregorian(scope, node, clock_seq)
    return (time >> 12) << 80 | (time & 0xFFF) << 64 | low


def _version7(scope: Scope) -> int:
    """A 42-bit counter with a random start keeps one stream's UUIDs in order (RFC 9562, section 6.2)."""
    entropy = stream(scope)
    counter = next(entropy.shared(_version7_counter))
    tail = entropy.integer("uuid", 4)
    return now(scope) // 1_000_000 << 80 | (counter >> 30) << 64 | (counter & 0x3FFFFFFF) << 32 | tail


_VERSIONS: dict[int, Callable[..., int]] = {1: _version1, 4: _version4, 6: _version6, 7: _version7}


def generate(scope: Scope, version: int, /, *args: Any, **kwargs: Any) -> int:
    return _VERSIONS[version](scope, *args, **kwargs) & ~(0xF << 76 | 0b11 << 62) | version << 76 | 0b10 << 62


def patch_uuid(module: Any) -> None:
    changes: dict[int, object] = {}

    def patch(version: int) -> None:
        original = getattr(module, f"uuid{version}", None)
        if original is None:
            return

        @replaces(module, f"uuid{version}")
        def uuid(*args: Any, **kwargs: Any) -> Any:
            scope = caller_scope()
            if scope is None:
                return original(*args, **kwargs)
            return module.UUID(int=generate(scope, version, *args, **kwargs))

        changes[id(original)] = uuid

    for version in _VERSIONS:
        patch(version)
    rebind(changes)
