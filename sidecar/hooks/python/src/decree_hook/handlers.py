"""Tracks the handlers of commands until they end, and decides which commands they block.

A handler starts only when no other blocks its key, so each key has at most one blocking handler.
"""

from __future__ import annotations

import os
import sys
import threading
from _thread import RLock
from contextvars import Context
from itertools import islice

from . import report
from .handler_table import HandlerTable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

# The key that conflicts with every key.
ANY_KEY = "*"
# The number of labels in a probe's response or a refusal.
MAX_LISTED = 16
# Beyond this many running handlers, the oldest is forgotten.
MAX_RUNNING = 10_000
# A process that still runs this many seconds after it interrupted a handler was not exiting.
EXIT_DELAY = 5.0


class Handler:
    """One attempt at a command. A retry has the same label, but is another handler."""

    __slots__ = ("has_failed", "key", "label", "offset")

    def __init__(self, label: str | None, key: str) -> None:
        # None if the handler is not tracked. It can then be blocked, but blocks nothing.
        self.label = label
        self.key = key
        # The place of its record in the handler table, if it has one.
        self.offset: int | None = None
        # True if a server has caught the handler's exception before the handler ends.
        self.has_failed = False


class Registry:
    """The running handlers of a process. Any thread may call its methods, and none of them waits for a handler."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        # Reentrant, because the garbage collector can close an abandoned coroutine, and so end its handler, anywhere.
        self._lock = RLock()
        # The labels of all running handlers, oldest first.
        self._running: dict[Handler, str] = {}
        # The running handlers that have not been released, by key, oldest first.
        self._blocking: dict[str, Handler] = {}
        # The callbacks of held commands, and their keys.
        self._watchers: dict[Callable[[], None], str] = {}
        self._has_overflowed = False
        self._table = HandlerTable()
        # The offsets of interrupted handlers whose end is not in the table yet.
        self._interrupted: list[int] = []

    def start(self, handler: Handler, on_change: Callable[[], None] | None = None) -> list[str]:
        """Starts `handler` unless it is blocked. Returns the labels of the oldest handlers that block it.

        If it is blocked, `on_change` is called once, in any thread, when another attempt may succeed.
        """
        with self._lock:
            self._end_interrupted()
            blockers = self._blockers(handler.key)
            if blockers:
                if on_change is not None:
                    self._watchers[on_change] = handler.key
                return [blocker.label for blocker in blockers[:MAX_LISTED] if blocker.label]
            if handler.label is not None:
                handler.offset = self._table.write_start(handler.label, handler.key)
                self._running[handler] = handler.label
                self._blocking[handler.key] = handler
                if len(self._running) > MAX_RUNNING:
                    self._forget_oldest()
            return []

    def release_and_start(self, handler: Handler) -> None:
        """Starts `handler`. The handlers that would block it stay listed, but no longer block any command."""
        with self._lock:
            for blocker in self._blockers(handler.key):
                self._unblock(blocker)
            self.start(handler)

    def end(self, handler: Handler) -> None:
        """Does nothing if `handler` is not running. It has failed if an exception is passing through the caller.

        An exiting server interrupts a handler with an exception such as `SystemExit` or `CancelledError`. The table
        must then show that work was lost. An application can also raise these and go on, so the end is only put off:
        until the next command or probe, or for `EXIT_DELAY`.
        """
        error = sys.exc_info()[1]
        is_interrupted = error is not None and not isinstance(error, Exception)
        needs_timer = False
        with self._lock:
            if self._running.pop(handler, None) is not None and handler.offset is not None:
                if is_interrupted:
                    needs_timer = not self._interrupted
                    self._interrupted.append(handler.offset)
                else:
                    self._table.write_end(handler.offset, has_failed=handler.has_failed or error is not None)
            self._unblock(handler)
            interrupted = self._interrupted
        if needs_timer:
            _call_unless_exiting(lambda: self._write_ends(interrupted))

    def unwatch(self, on_change: Callable[[], None]) -> None:
        with self._lock:
            self._watchers.pop(on_change, None)

    def oldest_labels(self) -> list[str]:
        with self._lock:
            self._end_interrupted()
            return list(islice(self._running.values(), MAX_LISTED))

    def _end_interrupted(self) -> None:
        if self._interrupted:
            self._write_ends(self._interrupted)
            self._interrupted = []  # The pending timer keeps the old list, so it ends no later handler too soon.

    def _write_ends(self, offsets: list[int]) -> None:
        with self._lock:
            while offsets:
                self._table.write_end(offsets.pop(), has_failed=True)

    def _blockers(self, key: str) -> list[Handler]:
        if key == ANY_KEY:
            return list(self._blocking.values())
        blocker = self._blocking.get(key) or self._blocking.get(ANY_KEY)
        return [] if blocker is None else [blocker]

    def _unblock(self, handler: Handler) -> None:
        if self._blocking.get(handler.key) is not handler:
            return
        del self._blocking[handler.key]
        for on_change, key in self._watchers.copy().items():
            is_affected = key == handler.key or ANY_KEY in (key, handler.key)
            if is_affected and self._watchers.pop(on_change, None) is not None:
                on_change()

    def _forget_oldest(self) -> None:
        self.end(next(iter(self._running)))
        if not self._has_overflowed:
            self._has_overflowed = True
            report.warn(
                f"more than {MAX_RUNNING} handlers of commands are still running, so Decree no longer waits for the "
                "oldest. Start long-lived work in a task or thread of its own."
            )


def _call_unless_exiting(function: Callable[[], None]) -> None:
    """Calls `function` after `EXIT_DELAY`, if the main thread is still running then."""

    def call() -> None:
        if threading.main_thread().is_alive():
            function()

    if sys.is_finalizing():
        return
    timer = threading.Timer(EXIT_DELAY, call)
    timer.daemon = True
    try:
        Context().run(timer.start)  # The thread is not part of the command.
    except RuntimeError:
        pass  # The interpreter is exiting, or has no threads left.


registry = Registry()
# Handlers belong to the parent, and one of its other threads may hold the lock.
os.register_at_fork(after_in_child=registry.reset)
