"""Follows a request's work into the threads that it starts and into thread pools."""

from __future__ import annotations

from contextvars import Context

from .context import Scope, current, marked_scope, run_in, run_job
from .forks import fork, has_forks
from .ordering import number
from .patching import replaces
from .waits import patch_wait

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The source of a new thread's scope. Such a thread may be a worker that will also serve other requests.
NEW_THREAD = object()


def _inherited_scope(work: object, args: Any) -> Scope | None:
    scope = marked_scope() and fork("thread", work, args if isinstance(args, (tuple, list)) else ())
    if scope is not None:
        scope.source = NEW_THREAD
    return scope


def patch_threading(module: Any) -> None:
    real_start = module.Thread.start

    @replaces(module.Thread, "start")
    def start(self: Any) -> None:
        inherited = _inherited_scope(getattr(self, "_target", None) or self, getattr(self, "_args", ()))
        if inherited is not None and self.ident is None:
            real_run = self.run

            def run() -> None:
                del self.run
                run_job(inherited, real_run)

            self.run = run
        real_start(self)

    # Events, semaphores, barriers, timers and futures all wait on a condition.
    patch_wait(module.Condition, "wait", 1, expired=lambda _args, notified: not notified)
    patch_wait(module.Thread, "join", 1, expired=lambda args, _result: args[0].is_alive())


def patch_executor(module: Any) -> None:
    item = module._WorkItem
    real_init, real_run = item.__init__, item.run

    @replaces(item, "__init__")
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        real_init(self, *args, **kwargs)
        work = self.task[:2] if hasattr(self, "task") else (self.fn, self.args)  # Python 3.14 has `task`.
        self._decree_scope = fork("job", *work)
        number(self.future)

    @replaces(item, "run")
    def run(self: Any, *args: Any) -> None:
        scope = self._decree_scope
        run_job(scope and scope.resumed(None), real_run, self, *args)


def patch_callbacks(module: Any) -> None:
    """A future's callback runs in the job's thread, or in the caller's if the job is done. Both must draw alike."""
    real_add = module.Future.add_done_callback

    @replaces(module.Future, "add_done_callback")
    def add_done_callback(self: Any, fn: Any) -> None:
        scope = marked_scope()
        own = fork("callback", fn) if scope is not None and has_forks(scope) else None
        caller = current.get()
        if caller is not None and not caller.request.is_command:
            own = caller  # A command may complete the future, and a read must not get its values.
        real_add(self, fn if own is None else lambda future: run_in(own.resumed(None), fn, future))


def patch_greenlets(module: Any) -> None:
    """Unlike a task, a greenlet starts with an empty context."""

    def inherit(greenlet: Any) -> None:
        scope = _inherited_scope(vars(greenlet).get("_run", greenlet), greenlet.args)
        if scope is not None and greenlet.gr_context is None:
            greenlet.gr_context = Context()
            greenlet.gr_context.run(current.set, scope)

    module.Greenlet.add_spawn_callback(inherit)
