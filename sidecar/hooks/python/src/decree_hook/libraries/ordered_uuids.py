"""Gives pure-Python UUID libraries the values of the standard `uuid` module, from generator 2 on.

They keep their IDs increasing with a global timestamp. A read moves that to the real time, and tasks race on it.
"""

from __future__ import annotations

import uuid

from ..patching import rebind, replaces
from ..tracers import caller_scope
from ..uuids import generate

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def patch_uuids(module: Any) -> None:
    cls = getattr(module, "UUID", uuid.UUID)

    def patch(version: int) -> None:
        original: Any = getattr(module, f"uuid{version}", None)
        if getattr(original, "__module__", None) != module.__name__:
            return

        @replaces(module, f"uuid{version}")
        def function(*args: Any, **kwargs: Any) -> Any:
            scope = caller_scope()
            if scope is None or not scope.request.capabilities.ordered_ids:
                return original(*args, **kwargs)
            return cls(int=generate(scope, version, *args, **kwargs))

        rebind({id(original): function})

    patch(6)
    patch(7)
