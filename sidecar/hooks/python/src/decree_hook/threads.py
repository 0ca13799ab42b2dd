"""Follows a request's work into the threads that it starts and into thread pools."""

from __future__ import annotations

from contextvars import Context

from .context import Scope, capture, command_scope, current, run_in
from .patching import replaces
from .waits import patch_wait

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The source of a new thread's scope. Such a thread may be a worker that will also serve other requests.
NEW_THREAD = object()


def _inherited_scope() -> Scope | None:
    scope = command_scope()
    if scope is not None:
        scope = scope.copy()
        scope.source = NEW_THREAD
    return scope


def patch_threading(module: Any) -> None:
    real_start = module.Thread.start

    @replaces(module.Thread, "start")
    def start(self: Any) -> None:
        inherited = _inherited_scope()
        if inherited is not None and self.ident is None:
            real_run = self.run

            def run() -> None:
                del self.run
                run_in(inherited, real_run)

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
        self._decree_scope = capture()

    @replaces(item, "run")
    def run(self: Any, *args: Any) -> None:
        scope = self._decree_scope
        run_in(scope and scope.resumed(None), real_run, self, *args)


def patch_greenlets(module: Any) -> None:
    """Unlike a task, a greenlet starts with an empty context."""

    def inherit(greenlet: Any) -> None:
        scope = _inherited_scope()
        if scope is not None and greenlet.gr_context is None:
            greenlet.gr_context = Context()
            greenlet.gr_context.run(current.set, scope)

    module.Greenlet.add_spawn_callback(inherit)
