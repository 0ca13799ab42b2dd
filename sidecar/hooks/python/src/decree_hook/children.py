"""Gives real randomness to work that a serving process hands to a child process.

A child from `spawn` or `forkserver` is a new interpreter. It never gets a request, so all such children would follow
the same start-up sequence for ever. A pool's workers can be older than the first request, and also run the jobs of
earlier generators, which must keep that sequence. In a pool, the choice therefore travels with each job.
"""

from __future__ import annotations

from functools import partial

from .context import command_scope, process
from .infrastructure import is_infrastructure
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def _child_gets_real_entropy() -> bool:
    scope = command_scope()
    if scope is None or scope.request.is_replay_read:
        return process.serving
    return scope.request.capabilities.real_child_entropy


def _run_after_startup(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Runs in a pool's worker, which takes one job at a time."""
    was_serving = process.serving
    process.serving = True
    try:
        return function(*args, **kwargs)
    finally:
        process.serving = was_serving


def _patch_submission(cls: Any, name: str, keyword: str) -> None:
    """Patches a method whose first argument, or the one named `keyword`, is the job's function."""
    original = getattr(cls, name)

    @replaces(cls, name)
    def submit(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        if _child_gets_real_entropy():
            if args:
                args = (partial(_run_after_startup, args[0]), *args[1:])
            elif keyword in kwargs:
                kwargs[keyword] = partial(_run_after_startup, kwargs[keyword])
        return original(self, *args, **kwargs)


def patch_executor(module: Any) -> None:
    _patch_submission(module.ProcessPoolExecutor, "submit", "fn")


def patch_pool(module: Any) -> None:
    for name in ("apply_async", "_map_async", "imap", "imap_unordered"):
        _patch_submission(module.Pool, name, "func")


def patch_process(module: Any) -> None:
    cls = module.BaseProcess
    real_start = cls.start
    real_bootstrap = cls._bootstrap

    @replaces(cls, "start")
    def start(self: Any) -> None:
        # A server's worker has its own start-up, and a pool's worker follows its jobs.
        target = getattr(self, "_target", None)
        is_worker = is_infrastructure(str(getattr(target, "__module__", "")))
        self._decree_after_startup = _child_gets_real_entropy() and not is_worker
        real_start(self)

    @replaces(cls, "_bootstrap")
    def bootstrap(self: Any, *args: Any, **kwargs: Any) -> Any:
        if getattr(self, "_decree_after_startup", False):
            process.serving = True
        return real_bootstrap(self, *args, **kwargs)
