"""Patches modules as they are imported, and keeps the code that an import runs outside the command."""

from __future__ import annotations

import sys

from .context import current, process
from .entropy import Sequence, importing
from .tracers import is_tracer

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from importlib.machinery import ModuleSpec


def watch(patches: dict[str, str], uncovered: dict[str, str], fail: Callable[[str, Exception], None]) -> None:
    """Applies `patches` to the modules that are loaded, and to the others when they are. Warns about `uncovered` ones.

    This wraps the function that executes every module, whichever finder located it. A finder of our own
    would have to stay first in `sys.meta_path`, and would not see other modules execute.
    """
    bootstrap = sys.modules["_frozen_importlib"]
    load = bootstrap._load_unlocked

    def patch(name: str, module: object) -> None:
        try:
            for target in patches.get(name, "").split():
                source, function = target.split(":")
                getattr(__import__(f"{__package__}.{source}", fromlist=[function]), function)(module)
            if name in uncovered:
                from .libraries import warn

                warn(name, uncovered[name])
        except Exception as error:
            fail(name, error)

    def _load_unlocked(spec: ModuleSpec) -> object:
        # A read may already have caused this import in another replica, so it must not draw from a command.
        sequence = [Sequence(spec.name)]
        token, import_token = current.set(None), importing.set(sequence)
        try:
            module = load(spec)
            if is_tracer(spec.name):
                process.traced = True
            patch(spec.name, module)
            return module
        finally:
            sequence.clear()
            importing.reset(import_token)
            current.reset(token)

    # Tracebacks and the `stacklevel` of warnings skip the frames of the import system by this file name.
    _load_unlocked.__code__ = _load_unlocked.__code__.replace(co_filename=load.__code__.co_filename)
    process.traced = any(map(is_tracer, list(sys.modules)))
    loaded = [name for name in (*patches, *uncovered) if name in sys.modules]
    vars(bootstrap)["_load_unlocked"] = _load_unlocked
    for name in loaded:
        patch(name, sys.modules[name])
