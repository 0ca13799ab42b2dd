"""Tracks which request the running code works for, and until when."""

from __future__ import annotations

import _thread
import os
import sys
from contextvars import ContextVar
from time import monotonic

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from .capabilities import Capabilities
    from .generator import Entropy
    from .handlers import Handler
    from .polling import Reading
    from .routes import Routes
    from .sequencer import Sequencer

# Seconds for which work keeps a command's values after the application has handled the request. Background
# work that a command starts usually ends by then. A long-lived thread or task then returns to real values.
GRACE_PERIOD = 10.0

_NEVER = float("inf")
# Numbers the beginnings and ends of commands. `next` is atomic.
_events = iter(range(1 << 62))


class Process:
    """The state of the hook in this process."""

    token = b""
    # False once a patch has failed. The hook then no longer answers the probe.
    healthy = True
    # False during start-up, which ends with the first request.
    serving = False
    # In a child process, the entropy of the job that a command has given it.
    job_entropy: Entropy | None = None
    # True once a tracer has been imported.
    traced = False
    # The latest command, unless it may overlap with the next.
    latest_command: Request | None = None


process = Process()


class Request:
    """A request of any kind. Only a command has the attributes that `command` sets."""

    __slots__ = (
        "began",
        "borrowed_from",
        "capabilities",
        "ended",
        "entropy",
        "expires",
        "handler",
        "has_stalled",
        "in_flight",
        "is_command",
        "is_load",
        "is_replay_read",
        "may_overlap",
        "method",
        "position",
        "read_clock",
        "responded",
        "routes",
        "sequencers",
        "target",
        "time",
        "waits",
    )

    capabilities: Capabilities
    entropy: Entropy
    position: int
    # The method, and the path with any query.
    method: str
    target: str
    routes: Routes | None
    # True for the request that loads a snapshot. It has values like a command, but its calls are not recorded.
    is_load: bool
    # The log time, in nanoseconds since the epoch.
    time: int
    # For each clock offset at which expired waits began: their number, and the latest offset at which one ended.
    waits: dict[int, tuple[int, int]]
    # True once the hook has warned that the command's monotonic clock includes real time.
    has_stalled: bool
    # One for each event loop on which the command has ordered work.
    sequencers: dict[object, Sequencer]
    # The monotonic time at which the grace period ends.
    expires: float
    # The numbers from `_events` at which the handler began and returned.
    began: int
    ended: float

    def __init__(self) -> None:
        process.serving = True
        self.is_command = False
        # True for the sidecar's own read during a replay. It is like a load, but its values end with its handler.
        self.is_replay_read = False
        # For a client's read: the earliest time of its wall clock, and how far that lags. Both are in nanoseconds.
        self.read_clock: tuple[int, int] | None = None
        self.in_flight = True
        # Set if the sidecar asked the hook to order the command after running handlers.
        self.handler: Handler | None = None
        # True for the commands of a class with keys, however this replica delivers them, and from generator 4 on.
        self.may_overlap = False
        # True once the response is known to be complete. The handler may go on with background work.
        self.responded = False
        # Identifies the queues from which this request has taken something other than work.
        self.borrowed_from: tuple[object, ...] = ()

    @classmethod
    def command(cls, capabilities: Capabilities, position: int | None, time: int, entropy: Entropy) -> Request:
        request = cls()
        request.is_command, request.entropy, request.expires = True, entropy, _NEVER
        request.capabilities = capabilities
        request.position, request.time, request.waits = position or 0, time, {}
        request.is_load = position is None
        request.may_overlap, request.began, request.ended = capabilities.overlap, next(_events), _NEVER
        request.sequencers = {}
        request.has_stalled = False
        request.method, request.target, request.routes = "", "", None
        return request

    def supersede_previous(self) -> None:
        """In a class without keys, the previous command has its response even if its handler still runs."""
        previous, process.latest_command = process.latest_command, (None if self.may_overlap else self)
        if previous is not None:
            previous.in_flight = False

    def is_detached(self) -> bool:
        """Whether the sidecar does not wait for the handler after its response."""
        return self.handler is not None and self.handler.label is None

    def grace_period(self) -> float:
        return 0.0 if self.is_replay_read else GRACE_PERIOD

    def finish(self) -> None:
        """Records that the application has handled the request."""
        self.in_flight = False
        if self.is_command and self.expires == _NEVER:
            self.expires, self.ended = monotonic() + self.grace_period(), next(_events)


class Scope:
    """One thread's or task's view of a request.

    Each view has its own clock. Otherwise a background task that sleeps would change the time that the handler
    sees, by an amount that depends on the speed of the replica.
    """

    __slots__ = (
        "entropy",
        "expires",
        "lagging_reads",
        "reading",
        "reads",
        "request",
        "seen_waits",
        "short_waits",
        "source",
        "ticks",
        "waited",
        "works_on",
    )

    def __init__(self, request: Request) -> None:
        self.request = request
        if request.is_command:
            self.entropy = request.entropy
        # Nanoseconds of expired waits, and the part of them that `clock` counts as short.
        self.waited = self.short_waits = 0
        # What `clock.now` needs in order to recognize a loop that waits on the clock.
        self.reads = self.lagging_reads = 0
        self.seen_waits: tuple[int, int] | None = None
        # The latest read of the monotonic clock.
        self.reading: Reading | None = None
        # Each module's number of reads of `perf_counter`. Copies share the dictionary, so it is replaced, not changed.
        self.ticks: dict[str, int] = {}
        # The queue through which the work arrived, if any.
        self.source: object = None
        # The queue from which the work has taken an item of its own command, if any.
        self.works_on: object = None
        # The end of the extended grace period of work that waited in a queue.
        self.expires = 0.0

    def copy(self) -> Scope:
        scope = Scope(self.request)
        if self.request.is_command:
            scope.entropy, scope.works_on = self.entropy, self.works_on
        scope.waited, scope.reads, scope.source, scope.expires = self.waited, self.reads, self.source, self.expires
        scope.short_waits = self.short_waits
        scope.reading = self.reading
        scope.ticks = self.ticks
        return scope

    def resumed(self, source: object) -> Scope:
        """Returns the scope for a worker that starts on work which this scope handed over.

        A replay can fill a queue much faster than its worker empties it, so the grace period starts again.
        It does so only once, or a job that queues itself would never leave the command.
        """
        scope = self.copy()
        scope.source = source
        if not scope.expires and self.request.is_command and self.request.expires != _NEVER:
            scope.expires = monotonic() + self.request.grace_period()
        return scope


current: ContextVar[Scope | None] = ContextVar("decree_scope", default=None)

# Forked workers would all repeat the command's next values, and would never see it finish.
os.register_at_fork(after_in_child=lambda: current.set(None))
os.register_at_fork(after_in_child=lambda: setattr(process, "job_entropy", None))


def command_scope() -> Scope | None:
    """Returns the current scope if it belongs to a command whose values still apply."""
    scope = current.get()
    if scope is None or not scope.request.is_command:
        return None
    expires = scope.request.expires
    if expires is _NEVER or monotonic() < max(expires, scope.expires):
        return scope
    return None


def current_command() -> Request | None:
    """Returns the command of the log for which the calling code works. A load or a replay's read is none."""
    scope = command_scope()
    return None if scope is None or scope.request.is_load else scope.request


def marked_scope() -> Scope | None:
    """Like `command_scope`, but from generator 8 on also after the grace period, when only the mark is left."""
    scope = current.get()
    if scope is None or not scope.request.is_command:
        return None
    if scope.request.capabilities.lasting_marks and not scope.request.is_load:
        return scope
    return command_scope()


def marked_command() -> Request | None:
    """Returns the command of the log to which the calling code's network traffic belongs."""
    scope = marked_scope()
    return None if scope is None or scope.request.is_load else scope.request


def real_monotonic() -> float:
    """Reads the system's clock without counting as a read by the command."""
    return monotonic()


def note_failure() -> None:
    """Records that the server has caught an exception of the current request's handler."""
    scope = current.get()
    if scope is not None and scope.request.handler is not None:
        scope.request.handler.has_failed = True


# The entropy of the job that each thread runs. gevent makes `get_ident` identify a greenlet.
_jobs: dict[int, Entropy] = {}


def stream(scope: Scope) -> Entropy:
    """Returns the entropy for code that runs in a command's `scope`.

    A job keeps its own when it enters a copy of its parent's context, as in `submit(copy_context().run, tool)`.
    An event loop in its thread works for others too.
    """
    job = _jobs.get(_thread.get_ident()) if _jobs else None
    if job is None or not job.descends_from(scope.entropy):
        return scope.entropy
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return scope.entropy if running_loop and running_loop() else job


def run_job(scope: Scope | None, function: Callable[..., Any], /, *args: Any) -> None:
    """Runs the work of a thread, or one job of a pool's thread."""
    if scope is not None and scope.request.is_command:
        _jobs[_thread.get_ident()] = scope.entropy
    try:
        run_in(scope, function, *args)
    finally:
        end_job()


def end_job() -> None:
    _jobs.pop(_thread.get_ident(), None)


def capture() -> Scope | None:
    """Returns the current scope as it is now, to be handed over with a piece of work."""
    scope = current.get()
    if scope is None or not scope.request.is_command:
        return scope
    if marked_scope() is None:
        return None
    captured = scope.copy()
    captured.entropy = stream(scope)
    if command_scope() is None:
        captured.expires = scope.request.expires  # `resumed` must not start the grace period again.
    return captured


def run_in(scope: Scope | None, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    token = current.set(scope)
    try:
        return function(*args, **kwargs)
    finally:
        current.reset(token)
