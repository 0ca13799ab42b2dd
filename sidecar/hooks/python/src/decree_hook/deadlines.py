"""Converts deadlines between the application's monotonic clock and that of an event loop, which stays real.

The first counts from the Unix epoch and the second from the system's start, so a deadline's size identifies its clock.
"""

from __future__ import annotations

from .clock import SECOND, real_time
from .monotonic import following_caller, has_moved, nanoseconds
from .patching import extend_type, named_like, rebind, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# In seconds: earlier than any log time, and longer than any system has been running.
_EARLIEST_LOG_TIME = 1.5e9
_NEVER = float("inf")


def remaining(deadline: object) -> float | None:
    """Returns the seconds until a deadline on the application's clock, and None for any other value."""
    if has_moved() and isinstance(deadline, (int, float)) and _EARLIEST_LOG_TIME < deadline < _NEVER:
        return deadline - nanoseconds() / SECOND
    return None


def _for_event_loop(deadline: Any) -> Any:
    delay = remaining(deadline)
    return deadline if delay is None else real_time.monotonic() + delay


def _converting_when(real_when: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Wraps a method that returns a deadline, which its caller may compare with the loop's time."""

    def when(self: Any) -> Any:
        deadline = real_when(self)
        if following_caller() is None or deadline is None or deadline > _EARLIEST_LOG_TIME:
            return deadline
        return nanoseconds() / SECOND + (deadline - real_time.monotonic())

    return named_like(real_when, when)


def _patch_loop(cls: Any) -> None:
    real_loop_time, real_call_at = cls.time, cls.call_at

    # Programs use this and `time.monotonic` interchangeably, so each caller gets the same clock from both.
    @replaces(cls, "time")
    def time(self: Any) -> Any:
        return real_loop_time(self) if following_caller() is None else nanoseconds() / SECOND

    @replaces(cls, "call_at")
    def call_at(self: Any, when: float, callback: Any, *args: Any, **options: Any) -> Any:
        delay = remaining(when)
        if delay is None:
            return real_call_at(self, when, callback, *args, **options)
        return self.call_later(delay, callback, *args, **options)


def patch_event_loop(module: Any) -> None:
    _patch_loop(module.BaseEventLoop)


def patch_timer_handles(module: Any) -> None:
    module.TimerHandle.when = _converting_when(module.TimerHandle.when)


def patch_timeouts(module: Any) -> None:
    module.Timeout.when = _converting_when(module.Timeout.when)


def patch_uvloop(module: Any) -> None:
    _patch_loop(module.Loop)
    handle = module.loop.TimerHandle
    if hasattr(handle, "when"):
        extend_type(handle, {"when": _converting_when(handle.when)})


def patch_anyio_sleep(module: Any) -> None:
    if not hasattr(module, "sleep_until"):
        return  # AnyIO before 3.1.
    real_sleep_until = module.sleep_until

    @replaces(module, "sleep_until")
    async def sleep_until(deadline: float) -> None:
        delay = remaining(deadline)
        await (real_sleep_until(deadline) if delay is None else module.sleep(max(0, delay)))

    rebind({id(real_sleep_until): sleep_until})


def patch_cancel_scopes(module: Any) -> None:
    cls = module.CancelScope
    real_init, real_deadline = cls.__init__, cls.deadline

    @replaces(cls, "__init__")
    def init(self: Any, deadline: float = _NEVER, *args: Any, **kwargs: Any) -> None:
        real_init(self, _for_event_loop(deadline), *args, **kwargs)

    def set_deadline(self: Any, deadline: float) -> None:
        real_deadline.fset(self, _for_event_loop(deadline))

    if real_deadline.fset is not None:
        cls.deadline = real_deadline.setter(set_deadline)
