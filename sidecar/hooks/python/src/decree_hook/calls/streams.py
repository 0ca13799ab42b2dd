"""Makes the reads of a streamed response repeatable, from generator 7 on.

A replay gets a whole stream at once, and the original run got it piece by piece. So a read returns one unit, which is
an event, a line or a frame, however many have arrived. On an event loop, each read also takes its own place in the
order of results, unless the stream is quiet. A broken stream raises its error only after the last unit.
"""

from __future__ import annotations

import re
from collections import deque

from ..results import call_in_order, current_sequencer, note_upstream_call

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from ..capabilities import Capabilities

# What ends a unit, for each value of `decree-stream` other than `frames`.
_ENDS = {"events": re.compile(rb"\n\r?\n"), "lines": re.compile(rb"\n")}
# The number of bytes of an end that can precede its last one.
_MAX_PARTIAL_END = 2
# A frame begins with its length.
_LENGTH_SIZE = 4
_MIN_FRAME_SIZE = 16


def units_of(header: Callable[[str], str | None], capabilities: Capabilities) -> Units | None:
    """Returns a buffer for the response whose headers `header` looks up, or None if it is not a stream."""
    kind = header("decree-stream") or ""
    has_all_kinds = capabilities.frames_and_quiet_streams
    if kind in _ENDS or (has_all_kinds and kind == "frames"):
        return Units(kind, is_quiet=has_all_kinds and header("decree-quiet") == "1")
    return None


def _frame_ends(data: bytearray) -> Iterator[int]:
    end = 0
    while True:
        end += max(_MIN_FRAME_SIZE, int.from_bytes(data[end : end + _LENGTH_SIZE], "big"))
        if end > len(data):
            return
        yield end


class Units:
    """The units of a stream that have arrived and are not yet read."""

    def __init__(self, kind: str, is_quiet: bool = False) -> None:
        self._end = _ENDS.get(kind)
        self._is_quiet = is_quiet
        self._partial = bytearray()
        self._complete: deque[bytes] = deque()
        self._has_ended = False
        self._error: Exception | None = None

    def feed(self, data: bytes) -> None:
        searched = max(0, len(self._partial) - _MAX_PARTIAL_END)
        self._partial += data
        if self._end is None:
            ends = list(_frame_ends(self._partial))
        else:
            ends = [match.end() for match in self._end.finditer(self._partial, searched)]
        start = 0
        for end in ends:
            self._complete.append(bytes(self._partial[start:end]))
            start = end
        del self._partial[:start]

    def end(self, error: Exception | None = None) -> None:
        if self._has_ended:
            return
        if self._partial:
            self._complete.append(bytes(self._partial))
        self._has_ended, self._error = True, error

    def _is_ready(self) -> bool:
        return self._has_ended or bool(self._complete)

    def _take(self) -> bytes:
        if self._complete:
            return self._complete.popleft()
        if self._error is not None:
            raise self._error
        return b""

    def read(self, pieces: Iterator[bytes]) -> bytes:
        """Returns the next unit of `pieces`, or no bytes at their end."""
        note_upstream_call()
        while not self._is_ready():
            try:
                self.feed(next(pieces))
            except StopIteration:
                self.end()
            except Exception as error:
                self.end(error)
        return self._take()

    async def read_in_order(self, receive: Callable[[], Awaitable[None]]) -> bytes:
        """Like `read`. `receive` waits until it or another task has called `feed` or `end`.

        A read that is cancelled leaves its unit for the next one.
        """

        async def wait() -> None:
            while not self._is_ready():
                await receive()

        sequencer = None if self._is_quiet else current_sequencer()
        await (wait() if sequencer is None else call_in_order(sequencer, wait()))
        return self._take()
