"""The wall clock of a command or a read, and the functions of `time` and `datetime` that read it.

A command's clock stands at the log time, so an extra read changes nothing. It advances only so that a loop which waits
on it ends, by rules that never depend on real time. These rules are part of the generator's version.
"""

from __future__ import annotations

import time as _time

from .context import Scope, current
from .patching import extend_type, named_like, replace_builtins
from .ticking import detector
from .tracers import caller_scope, is_tracer_calling

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

SECOND = 1_000_000_000

# After this many reads the code is taken for a busy loop, and every further read advances the clock by one step.
BUSY_READS = 10_000
BUSY_STEP = 1_000_000
# Loading a snapshot may read the clock for every row, and must not pass the time of the next command.
BUSY_READS_IN_LOAD = 10_000_000

# A loop can also leave its waiting to other tasks or threads, which have their own clocks. A read lags if another
# wait that began at the reader's time has expired since the previous read. After this many, the reader catches up.
LAGGING_READS = 10

# How often code polls for a lock depends on the replica's speed. From generator 4 on, the clock therefore omits waits
# of at most `SHORT_WAIT`, until they add up to more than `SHORT_WAITS_TOTAL`. It then includes all of them.
SHORT_WAIT = SECOND // 4
SHORT_WAITS_TOTAL = 2 * SECOND

real_time: Any = type(_time)("time")
vars(real_time).update(vars(_time))


def now(scope: Scope) -> int:
    """Reads the command's clock, in nanoseconds since the epoch."""
    time = waited_time(scope)
    scope.reads += 1
    limit = BUSY_READS_IN_LOAD if scope.request.is_load else BUSY_READS
    if scope.reads > limit:
        time += (scope.reads - limit) * BUSY_STEP
    return time


def wall_time() -> int | None:
    """Reads the calling code's clock, in nanoseconds since the epoch. Returns None if that is the real one."""
    scope = caller_scope()
    if scope is not None:
        return now(scope)
    scope = current.get()
    if scope is None or scope.request.read_clock is None or not scope.request.in_flight or is_tracer_calling():
        return None
    floor, lag = scope.request.read_clock
    real: int = real_time.time_ns()
    return max(floor, real - lag)


def waited_time(scope: Scope) -> int:
    """Returns the log time plus the waits that count. The wall clock and the monotonic clock both build on it."""
    request = scope.request
    waits = request.waits.get(scope.waited)
    if waits is not None and waits is not scope.seen_waits:
        scope.seen_waits = waits
        scope.lagging_reads += 1
        if scope.lagging_reads > LAGGING_READS:
            _add_wait(scope, waits[1] - scope.waited)
    time = request.time + scope.waited
    if scope.short_waits <= SHORT_WAITS_TOTAL:
        time -= scope.short_waits
    return time


def _add_wait(scope: Scope, duration: int) -> None:
    scope.waited += duration
    if scope.request.capabilities.short_waits and duration <= SHORT_WAIT:
        scope.short_waits += duration


def advance(scope: Scope | None, seconds: float | None) -> None:
    """Continues `seconds` later than `scope`, which was the command's scope when an expired wait began."""
    if scope is None or seconds is None or seconds <= 0:
        return
    duration = max(1, round(seconds * 1_000_000)) * 1000
    later, waits = scope.copy(), scope.request.waits
    _add_wait(later, duration)
    count, end = waits.get(scope.waited, (0, 0))
    waits[scope.waited] = count + 1, max(end, later.waited)
    current.set(later)


def keep_real_time(module: Any) -> None:
    """Exempts a module that uses `time` for its own bookkeeping, also while it works for a command."""
    if getattr(module, "time", None) is _time:
        module.time = real_time


def patch_time(module: Any) -> None:
    real_seconds: Callable[[], float] = real_time.time
    real_nanoseconds: Callable[[], int] = real_time.time_ns
    # Linux also has CLOCK_REALTIME_COARSE, for which Python has no constant.
    wall_clocks = (module.CLOCK_REALTIME, 5) if hasattr(module, "CLOCK_BOOTTIME") else (module.CLOCK_REALTIME,)

    def time(_: object) -> float:
        shown = wall_time()
        return real_seconds() if shown is None else shown / SECOND

    def time_ns(_: object) -> int:
        shown = wall_time()
        return real_nanoseconds() if shown is None else shown

    def clock_gettime(_: object, clock: int, /) -> Any:
        return time(None) if clock in wall_clocks else real_time.clock_gettime(clock)

    def clock_gettime_ns(_: object, clock: int, /) -> Any:
        return time_ns(None) if clock in wall_clocks else real_time.clock_gettime_ns(clock)

    def gmtime(_: object, seconds: float | None = None, /) -> Any:
        return real_time.gmtime(time(None) if seconds is None else seconds)

    def localtime(_: object, seconds: float | None = None, /) -> Any:
        return real_time.localtime(time(None) if seconds is None else seconds)

    def ctime(_: object, seconds: float | None = None, /) -> Any:
        return real_time.ctime(time(None) if seconds is None else seconds)

    def asctime(_: object, /, *moment: object) -> Any:
        return real_time.asctime(*moment or (localtime(None),))

    def strftime(_: object, pattern: str, /, *moment: object) -> Any:
        return real_time.strftime(pattern, *moment or (localtime(None),))

    def sleep(_: object, seconds: float, /) -> None:
        detector.note_wait(seconds)
        real_time.sleep(seconds)
        advance(caller_scope(), seconds)

    replace_builtins(
        module, time, time_ns, clock_gettime, clock_gettime_ns, gmtime, localtime, ctime, asctime, strftime, sleep
    )


def patch_datetime(module: Any) -> None:
    # These are the unbound descriptors, which take the class first and ignore what a subclass overrides.
    real_now, real_utcnow = vars(module.datetime)["now"], vars(module.datetime)["utcnow"]
    real_today, from_timestamp = vars(module.date)["today"], vars(module.datetime)["fromtimestamp"]

    def datetime_now(cls: Any, tz: object = None) -> Any:
        shown = wall_time()
        return real_now(cls, tz) if shown is None else from_timestamp(cls, shown / SECOND, tz)

    def utcnow(cls: Any) -> Any:
        shown = wall_time()
        if shown is None:
            return real_utcnow(cls)
        return from_timestamp(cls, shown / SECOND, module.timezone.utc).replace(tzinfo=None)

    def today(cls: Any) -> Any:
        shown = wall_time()
        return real_today(cls) if shown is None else cls.fromtimestamp(shown / SECOND)

    def like(original: Any, replacement: Callable[..., Any]) -> object:
        replacement.__module__ = "datetime"
        return classmethod(named_like(original, replacement))

    # The pure-Python implementation of these types calls `time.time`, and needs no patch.
    if not isinstance(real_now, classmethod):
        extend_type(module.datetime, {"now": like(real_now, datetime_now), "utcnow": like(real_utcnow, utcnow)})
        extend_type(module.date, {"today": like(real_today, today)})
