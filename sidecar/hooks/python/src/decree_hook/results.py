"""Routes the results of thread-pool jobs and upstream calls through the command's `Sequencer`."""

from __future__ import annotations

import _thread
import sys
from contextlib import nullcontext
from contextvars import ContextVar, copy_context
from functools import partial

from .context import command_scope, current
from .forks import work_name
from .patching import rebind, replaces
from .sequencer import Sequencer, Ticket

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from typing import Any

# Set within a piece of ordered work. Its own steps get no tickets, because they would wait for its result.
_enclosing: ContextVar[Sequencer | None] = ContextVar("decree_enclosing", default=None)
# The job that each thread runs.
_running: dict[int, _Job] = {}


def current_sequencer() -> Sequencer | None:
    """Returns the sequencer for work that the calling code starts, or None if its result is not ordered."""
    scope = command_scope()
    if scope is None or not scope.request.capabilities.ordered_results:
        return None
    asyncio = sys.modules.get("asyncio")
    loop = asyncio and asyncio._get_running_loop()
    if loop is None:
        return None
    sequencers = scope.request.sequencers
    if loop not in sequencers:
        sequencers[loop] = Sequencer(loop, scope.request.position)
    return None if sequencers[loop] is _enclosing.get() else sequencers[loop]


class _Job:
    """A function for a thread pool, with its ticket. It keeps the name from which the job's entropy is derived."""

    def __init__(self, sequencer: Sequencer, function: Callable[..., Any], args: Sequence[object]) -> None:
        self.__name__ = work_name(function, args)
        self.sequencer = sequencer
        self.ticket = Ticket(f"the job {self.__name__}")
        self._function = function

    def __call__(self, *args: object) -> Any:
        _running[_thread.get_ident()] = self
        try:
            return self._function(*args)
        finally:
            _running.pop(_thread.get_ident(), None)


def note_upstream_call() -> None:
    """Gives the job in this thread, if there is one, as much time as a call."""
    job = _running.get(_thread.get_ident())
    if job is not None:
        job.ticket.calls_upstream = True


async def call_in_order(sequencer: Sequencer, call: Awaitable[Any]) -> Any:
    ticket = Ticket("a call to an upstream")
    ticket.calls_upstream = True
    return await _in_order(sequencer, ticket, call, nullcontext())


async def _in_order(sequencer: Sequencer, ticket: Ticket, work: Awaitable[Any], shield: Any) -> Any:
    """Awaits `work`, and holds its result or error within the context manager `shield`. Cancellation is not held."""

    async def wait_for_turn() -> None:
        turn = sequencer.loop.create_future()
        sequencer.finish(ticket, lambda: turn.done() or turn.set_result(None))
        with shield:
            await turn

    outer = _enclosing.get()
    _enclosing.set(sequencer)
    sequencer.submit(ticket)
    try:
        result = await work
    except Exception:
        await wait_for_turn()
        raise
    else:
        await wait_for_turn()
        return result
    finally:
        _enclosing.set(outer)
        if not sequencer.loop.is_closed():
            sequencer.withdraw(ticket)


def _is_ordered_job(executor: object, function: object) -> bool:
    # Only a replica that has no open connection resolves a name.
    if function is sys.modules["socket"].getaddrinfo:
        return False
    # Pools of processes and of interpreters pickle the function.
    classes = [cls.__name__ for cls in type(executor).__mro__]
    return executor is None or ("ThreadPoolExecutor" in classes and "InterpreterPoolExecutor" not in classes)


def _copy_outcome(source: Any, target: Any) -> None:
    if source.cancelled():
        target.cancel()
        return
    error = source.exception()
    if target.done():
        return
    if error is None:
        target.set_result(source.result())
    else:
        target.set_exception(error)


def _patch_executor(cls: Any) -> None:
    real_run = cls.run_in_executor

    @replaces(cls, "run_in_executor")
    def run_in_executor(self: Any, executor: Any, func: Any, *args: Any) -> Any:
        sequencer = current_sequencer()
        if sequencer is None or sequencer.loop is not self or not _is_ordered_job(executor, func):
            return real_run(self, executor, func, *args)
        job = _Job(sequencer, func, args)
        actual = real_run(self, executor, job, *args)
        ordered = self.create_future()
        sequencer.submit(job.ticket)
        actual.add_done_callback(lambda _: sequencer.finish(job.ticket, partial(_copy_outcome, actual, ordered)))
        ordered.add_done_callback(lambda _: actual.cancel())
        return ordered


def _patch_callbacks(cls: Any) -> None:
    real_call_soon = cls.call_soon
    real_call_threadsafe = cls.call_soon_threadsafe

    @replaces(cls, "call_soon")
    def call_soon(self: Any, callback: Any, *args: Any, context: Any = None) -> Any:
        scope = current.get() if context is None else context.get(current) or current.get()
        if scope is not None and scope.request.is_command and self in scope.request.sequencers:
            scope.request.sequencers[self].is_busy = True
        return real_call_soon(self, callback, *args, context=context)

    @replaces(cls, "call_soon_threadsafe")
    def call_soon_threadsafe(self: Any, callback: Any, *args: Any, context: Any = None) -> Any:
        job = _running.get(_thread.get_ident())
        # A job that starts a coroutine usually waits for it, and so for any later job that the coroutine submits.
        if job is not None and job.sequencer.loop is self and _starts_coroutine(callback):
            real_call_threadsafe(self, job.sequencer.withdraw, job.ticket)
        return real_call_threadsafe(self, callback, *args, context=context)


def _starts_coroutine(callback: object) -> bool:
    name = getattr(callback, "__qualname__", "")
    return name.startswith("run_coroutine_threadsafe.") or name.endswith(("create_task", "ensure_future"))


def _is_timeout(callback: object) -> bool:
    """Tells the timers of `wait`, `wait_for`, `timeout` and their equivalents in libraries from those of sleeps."""
    name = getattr(callback, "__name__", type(callback).__name__)
    return name in ("_release_waiter", "cancel") or "timeout" in name.lower()


def _patch_timer(cls: Any, method: str) -> None:
    real_start = getattr(cls, method)

    @replaces(cls, method)
    def start(self: Any, *args: Any, **options: Any) -> Any:
        sequencer = current_sequencer() if len(args) > 1 and _is_timeout(args[1]) else None
        if sequencer is None:
            return real_start(self, *args, **options)
        time, callback, *arguments = args

        def expire() -> None:
            if not handle.cancelled():
                callback(*arguments)

        def on_due() -> None:
            sequencer.before_timeout(partial(copy_context().run, expire))

        handle = real_start(self, time, on_due, **options)
        return handle


def _patch_loop(cls: Any) -> None:
    _patch_executor(cls)
    _patch_callbacks(cls)
    _patch_timer(cls, "call_at")
    _patch_timer(cls, "call_later")


def patch_event_loop(module: Any) -> None:
    _patch_loop(module.BaseEventLoop)


def patch_uvloop(module: Any) -> None:
    _patch_loop(module.Loop)


def patch_anyio_threads(module: Any) -> None:
    real_run = module.run_sync

    @replaces(module, "run_sync")
    async def run_sync(func: Any, *args: Any, **options: Any) -> Any:
        sequencer = current_sequencer()
        if sequencer is None:
            return await real_run(func, *args, **options)
        job = _Job(sequencer, func, args)
        # By default, AnyIO returns a job's result even in a cancelled scope.
        may_abandon = options.get("abandon_on_cancel") or options.get("cancellable")
        shield = sys.modules["anyio"].CancelScope(shield=not may_abandon)
        return await _in_order(sequencer, job.ticket, real_run(job, *args, **options), shield)

    rebind({id(real_run): run_sync})
