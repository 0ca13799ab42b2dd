"""Makes the monotonic clock follow log time, from generator 5 on. The rules here are part of the stored format.

A command's monotonic clock counts from the Unix epoch, the only origin that all replicas share. A read compares
its clock with values that commands stored, so it needs the same origin. A process learns its generator only from a
command. It therefore keeps the system's origin until its first such command, and then moves to the epoch for good.

Infrastructure always gets the system's clock.
"""

from __future__ import annotations

import sys

from . import report
from .clock import SECOND, real_time, waited_time
from .context import Request, Scope, command_scope
from .infrastructure import is_infrastructure
from .patching import replace_builtins
from .polling import MAX_STALL, Reading
from .ticking import detector

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Code divides by a duration from `perf_counter`, so each read adds this many nanoseconds. Each module has its own
# count, or a library's one-time work would change the durations that its caller measures.
_TICK = 1000

# What to add to the system's monotonic clock to count from the epoch, in nanoseconds. None before the move.
_offset: int | None = None


def note_command(request: Request) -> None:
    """Moves the clock outside commands to the epoch, and keeps it from showing less than a command's log time."""
    global _offset
    if request.capabilities.monotonic_clock:
        detector.note_move()
        system = real_time.monotonic_ns()
        offset = real_time.time_ns() - system if _offset is None else _offset
        _offset = max(offset, request.time - system)


def following_caller() -> str | None:
    """Returns the module that called the calling function, or None if that module gets the system's clock."""
    if _offset is None:
        return None
    frame = sys._getframe(1).f_back
    if frame is None:
        return None
    module = str(frame.f_globals.get("__name__"))
    if is_infrastructure(module):
        return None
    detector.note_read(frame)
    return module


def has_moved() -> bool:
    return _offset is not None


def nanoseconds() -> int:
    """Reads the clock of the application's code."""
    scope = _following_scope()
    if scope is None:
        system: int = real_time.monotonic_ns()
        return system + (_offset or 0)
    request = scope.request
    reading = scope.reading = Reading(scope.reading, waited_time(scope), real_time.monotonic_ns(), request.is_load)
    if reading.is_stalled() and not request.has_stalled:
        request.has_stalled = True
        report.warn(
            f"command {request.position} has polled the monotonic clock for {MAX_STALL // SECOND} s, so that clock "
            "now includes real time. Replicas diverge if the command stores or returns a duration."
        )
    return reading.time()


def _following_scope() -> Scope | None:
    scope = command_scope()
    return scope if scope is not None and scope.request.capabilities.monotonic_clock else None


def _counter_nanoseconds(module: str) -> int:
    scope = _following_scope()
    if scope is None:
        return nanoseconds()
    ticks = scope.ticks.get(module, 0)
    scope.ticks = {**scope.ticks, module: ticks + 1}
    return nanoseconds() + ticks * _TICK


def patch_time(module: Any) -> None:
    real_seconds: Callable[[], float] = real_time.monotonic
    # The wall clock's replacements, which pass every other clock on to the system.
    other_clock, other_clock_ns = module.clock_gettime, module.clock_gettime_ns
    names = ("CLOCK_MONOTONIC", "CLOCK_MONOTONIC_RAW", "CLOCK_BOOTTIME")
    clocks = [getattr(module, name) for name in names if hasattr(module, name)]

    def monotonic(_: object) -> float:
        return real_seconds() if following_caller() is None else nanoseconds() / SECOND

    def monotonic_ns(_: object) -> Any:
        return real_time.monotonic_ns() if following_caller() is None else nanoseconds()

    def perf_counter(_: object) -> Any:
        caller = following_caller()
        return real_time.perf_counter() if caller is None else _counter_nanoseconds(caller) / SECOND

    def perf_counter_ns(_: object) -> Any:
        caller = following_caller()
        return real_time.perf_counter_ns() if caller is None else _counter_nanoseconds(caller)

    def clock_gettime(_: object, clock: int, /) -> Any:
        return nanoseconds() / SECOND if clock in clocks and following_caller() else other_clock(clock)

    def clock_gettime_ns(_: object, clock: int, /) -> Any:
        return nanoseconds() if clock in clocks and following_caller() else other_clock_ns(clock)

    replace_builtins(module, monotonic, monotonic_ns, perf_counter, perf_counter_ns, clock_gettime, clock_gettime_ns)
