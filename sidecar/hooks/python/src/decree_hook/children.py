"""Chooses the randomness of work that a serving process hands to a child process.

A child from `spawn` or `forkserver` is a new interpreter. It never gets a request, so all such children would follow
the same start-up sequence for ever. From generator 7 on, each job of a command has its own seed instead. The jobs of
generator 6 and those of reads get real randomness.

A pool's workers can be older than the first request, and also run the jobs of earlier generators, which must keep the
start-up sequence. In a pool, the choice therefore travels with each job. The stream names here are a stored format.

A seed reaches only the ordinary generators. A child can outlive its command, so its clock and its secrets stay real.
"""

from __future__ import annotations

from functools import partial

from .context import command_scope, process, stream
from .entropy import importing
from .forks import work_name
from .generator import Entropy
from .infrastructure import is_infrastructure
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

_SEED_BYTES = 32


def _child_leaves_startup() -> bool:
    scope = command_scope()
    if scope is None or scope.request.is_replay_read:
        return process.serving
    return scope.request.capabilities.real_child_entropy


def _draw_seed(work: object) -> bytes | None:
    """Returns the seed for `work`, if a command or one of its jobs is handing it over."""
    scope = command_scope()
    if scope is None:
        parent = process.job_entropy
    elif scope.request.capabilities.child_seeds and not scope.request.is_replay_read:
        parent = stream(scope)
    else:
        parent = None
    return None if parent is None else parent.draw(f"process/{work_name(work, ())}", _SEED_BYTES)


def _enter_job(seed: bytes | None) -> None:
    process.serving = True
    process.job_entropy = None if seed is None else Entropy(seed)
    if seed is not None:
        importing.set(None)  # A worker that was forked during an import never finishes it.


def _run_job(seed: bytes | None, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Runs in a pool's worker, which takes one job at a time."""
    previous = process.serving, process.job_entropy
    previous_import = importing.get()
    _enter_job(seed)
    try:
        return function(*args, **kwargs)
    finally:
        process.serving, process.job_entropy = previous
        importing.set(previous_import)


def _run_item(seed: bytes | None, function: Callable[..., Any], is_starred: bool, numbered: tuple[int, Any]) -> Any:
    """Each item of a map has its own seed, because the size of a chunk depends on the number of CPUs."""
    index, item = numbered
    return _run_job(seed and seed + index.to_bytes(8, "big"), function, *(item if is_starred else (item,)))


def _patch_submission(cls: Any, name: str, keyword: str, applies_to: Callable[[object], bool]) -> None:
    """Patches a method whose first argument, or the one named `keyword`, is the job's function."""
    original = getattr(cls, name)

    @replaces(cls, name)
    def submit(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        if applies_to(self) and _child_leaves_startup():
            if args:
                args = (partial(_run_job, _draw_seed(args[0]), args[0]), *args[1:])
            elif keyword in kwargs:
                kwargs[keyword] = partial(_run_job, _draw_seed(kwargs[keyword]), kwargs[keyword])
        return original(self, *args, **kwargs)


def patch_executor(module: Any) -> None:
    _patch_submission(module.ProcessPoolExecutor, "submit", "fn", lambda _executor: True)


def patch_pool(module: Any) -> None:
    cls = module.Pool
    real_map = cls._map_async

    def has_processes(pool: object) -> bool:
        return not isinstance(pool, module.ThreadPool)

    @replaces(cls, "_map_async")
    def map_async(self: Any, func: Any, iterable: Iterable[Any], mapper: object, *args: Any, **kwargs: Any) -> Any:
        if has_processes(self) and _child_leaves_startup():
            func = partial(_run_item, _draw_seed(func), func, mapper is module.starmapstar)
            iterable, mapper = enumerate(iterable), module.mapstar
        return real_map(self, func, iterable, mapper, *args, **kwargs)

    def patch_lazy_map(name: str) -> None:
        original = getattr(cls, name)

        @replaces(cls, name)
        def lazy_map(self: Any, func: Any, iterable: Iterable[Any], *args: Any, **kwargs: Any) -> Any:
            if has_processes(self) and _child_leaves_startup():
                func, iterable = partial(_run_item, _draw_seed(func), func, False), enumerate(iterable)
            return original(self, func, iterable, *args, **kwargs)

    _patch_submission(cls, "apply_async", "func", has_processes)
    patch_lazy_map("imap")
    patch_lazy_map("imap_unordered")


def patch_process(module: Any) -> None:
    cls = module.BaseProcess
    real_start = cls.start
    real_bootstrap = cls._bootstrap

    @replaces(cls, "start")
    def start(self: Any) -> None:
        # A server's worker has its own start-up, and a pool's worker follows its jobs.
        target = getattr(self, "_target", None)
        is_worker = is_infrastructure(str(getattr(target, "__module__", "")))
        self._decree_after_startup = _child_leaves_startup() and not is_worker
        self._decree_seed = _draw_seed(target or self) if self._decree_after_startup else None
        real_start(self)

    @replaces(cls, "_bootstrap")
    def bootstrap(self: Any, *args: Any, **kwargs: Any) -> Any:
        if getattr(self, "_decree_after_startup", False):
            _enter_job(self._decree_seed)
        return real_bootstrap(self, *args, **kwargs)
