"""Derives LangGraph's checkpoint IDs from the command alone, from generator 2 on.

LangGraph takes the greatest ID of a conversation for its latest checkpoint, and keeps IDs increasing with a global
timestamp. A read moves that to the real time, and a restored replica has lost it. These IDs increase without it, by
log time, position and count.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from itertools import count
from zlib import crc32

from ..context import command_scope
from ..patching import rebind, replaces
from ..uuids import GREGORIAN_OFFSET

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

_TICKS_PER_MILLISECOND = 10_000
_POSITION_BITS, _COUNT_BITS = 40, 22


def _counters(_entropy: object) -> dict[str, Iterator[int]]:
    return defaultdict(count)


def _conversation() -> str:
    """Names the thread and subgraph that the caller works on. Others may run in parallel, so each has its own count."""
    frame = sys._getframe(1).f_back
    while frame is not None and frame.f_globals.get("__name__", "").startswith("langgraph."):
        variables = frame.f_locals
        config = getattr(variables.get("self"), "checkpoint_config", None) or variables.get("config")
        if isinstance(config, dict) and "configurable" in config:
            return "/".join(str(config["configurable"].get(key, "")) for key in ("thread_id", "checkpoint_ns"))
        frame = frame.f_back
    return ""


def patch_checkpoint_ids(module: Any) -> None:
    original: Any = getattr(module, "uuid6", None)
    if original is None:
        return

    @replaces(module, "uuid6")
    def uuid6(*args: Any, **kwargs: Any) -> Any:
        scope = command_scope()
        if scope is None or not scope.request.capabilities.ordered_ids:
            return original(*args, **kwargs)
        request, name = scope.request, _conversation()
        time = request.time // 100 + GREGORIAN_OFFSET + crc32(name.encode(errors="replace")) % _TICKS_PER_MILLISECOND
        low = request.position % (1 << _POSITION_BITS) << _COUNT_BITS | next(request.entropy.shared(_counters)[name])
        return module.UUID(int=(time >> 12) << 80 | (time & 0xFFF) << 64 | low, version=6)

    rebind({id(original): uuid6})
