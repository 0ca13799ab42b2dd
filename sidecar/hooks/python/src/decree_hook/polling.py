"""Ends a loop that polls a command's monotonic clock without a wait that the hook can count.

The constants are part of the stored format. Durations are in nanoseconds.
"""

from __future__ import annotations

# After this many reads the code is taken for a busy loop, and every further read advances the clock by one step.
# The step is small, because a cache reads the clock for every lookup.
BUSY_READS = 10_000
BUSY_READS_IN_LOAD = 10_000_000
BUSY_STEP = 10_000

# A loop that blocks on a socket or a lock reads too seldom for that. As a last resort, the clock includes the real time
# that it has missed once that exceeds `MAX_STALL`. One gap between reads counts only up to `MAX_GAP`, so that measuring
# a few slow calls is not taken for a loop.
MAX_STALL = 30_000_000_000
MAX_GAP = 1_000_000_000


class Reading:
    """One read of the clock. It is immutable, because a task starts from the latest reading of its parent."""

    __slots__ = ("_count", "_nominal", "_real", "_stall")

    def __init__(self, previous: Reading | None, time: int, real: int, is_load: bool) -> None:
        """`time` is the command's time including its waits, and `real` is that of the real monotonic clock."""
        self._count: int = 1 if previous is None else previous._count + 1
        busy_reads = self._count - (BUSY_READS_IN_LOAD if is_load else BUSY_READS)
        self._nominal: int = time + max(0, busy_reads) * BUSY_STEP
        self._real: int = real
        self._stall: int = 0
        if previous is not None:
            missed = (real - previous._real) - (self._nominal - previous._nominal)
            self._stall = previous._stall + min(max(0, missed), MAX_GAP)

    def is_stalled(self) -> bool:
        return self._stall > MAX_STALL

    def time(self) -> int:
        return self._nominal + self._stall if self.is_stalled() else self._nominal
