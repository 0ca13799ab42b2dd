"""Warns of a background loop that spins because the monotonic clock has moved to the epoch.

A loop that adds its interval to a deadline from start-up is then decades behind. It shows as a function that paused
before the move, and since then keeps reading the clock without such a pause. Nothing here changes a value.
"""

from __future__ import annotations

import sys
from time import monotonic

from . import report
from .context import current
from .infrastructure import is_infrastructure

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType

# A function spins once it has read the clock this often, for this many seconds, without a pause.
SPIN_READS = 100
SPIN_SECONDS = 1.0
# A shorter wait than this part of the earlier pause is only a lower bound, as in `sleep(max(0.001, delay))`.
_MIN_PAUSE_RATIO = 0.2
_REPORT_INTERVAL = 60.0
_MAX_LOOPS = 256
# The number of frames in which to look for the application's function that waits.
_MAX_DEPTH = 6


class _Loop:
    __slots__ = ("is_reported", "next_report", "pause", "reads")

    def __init__(self, pause: float) -> None:
        # The latest wait before the move, in seconds.
        self.pause = pause
        # The number of reads since the move.
        self.reads = 0
        self.next_report = 0.0
        self.is_reported = False


class Detector:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._has_moved = False
        self._loops: dict[tuple[str, int], _Loop] = {}

    def note_move(self) -> None:
        self._has_moved = True

    def note_wait(self, seconds: object) -> None:
        """Call this before a sleep or a wait with a timeout."""
        if not isinstance(seconds, (int, float)) or seconds <= 0 or not _is_background():
            return
        function = _waiting_function()
        if function is None:
            return
        if not self._has_moved:
            if function in self._loops or len(self._loops) < _MAX_LOOPS:
                self._loops[function] = _Loop(seconds)
            return
        loop = self._loops.get(function)
        # Without a read since the move, the loop computed this wait before it.
        if loop is not None and loop.reads and seconds >= loop.pause * _MIN_PAUSE_RATIO:
            self._loops.pop(function, None)

    def note_read(self, frame: FrameType) -> None:
        """Call this when the code in `frame` reads the moved clock."""
        if not _is_background():
            return
        function = _function(frame)
        loop = self._loops.get(function)
        if loop is None:
            return
        loop.reads += 1
        if loop.reads == 1:
            loop.next_report = monotonic() + SPIN_SECONDS
        if loop.reads < SPIN_READS or monotonic() < loop.next_report:
            return
        loop.next_report = monotonic() + _REPORT_INTERVAL
        file = frame.f_code.co_filename.rpartition("/")[2]
        message = (
            f"The loop in {frame.f_code.co_name} ({file}:{frame.f_lineno}) has not paused since the monotonic clock "
            "jumped forward at the first command. If it is catching up on a deadline, it will spin for ever. "
            "Skip missed ticks, as in `due = max(due, time.monotonic()) + interval`."
        )
        report.publish("clock-jump-loop", message)
        if not loop.is_reported:
            loop.is_reported = True
            report.warn(message)


def _is_background() -> bool:
    scope = current.get()
    return scope is None or not (scope.request.is_command or scope.request.in_flight)


def _function(frame: FrameType) -> tuple[str, int]:
    return frame.f_code.co_filename, frame.f_code.co_firstlineno


def _waiting_function() -> tuple[str, int] | None:
    frame = sys._getframe(2).f_back
    for _ in range(_MAX_DEPTH):
        if frame is None:
            break
        if not is_infrastructure(str(frame.f_globals.get("__name__"))):
            return _function(frame)
        frame = frame.f_back
    return None


detector = Detector()
