"""Follows a request's work into the threads that it starts and into thread pools."""

from __future__ import annotations

from .context import capture, command_scope, run_in
from .patching import replaces
from .waits import patch_wait

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The source of a new thread's scope. Such a thread may be a worker that will also serve other requests.
NEW_THREAD = object()


def patch_threading(module: Any) -> None:
    real_start = module.Thread.start

    @replaces(module.Thread, "start")
    def start(self: Any) -> None:
        scope = command_scope()
        if scope is not None and self.ident is None:
            inherited, real_run = scope.resumed(NEW_THREAD), self.run
            inherited.expires = scope.expires  # The thread starts at once, so its grace period is not extended.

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
