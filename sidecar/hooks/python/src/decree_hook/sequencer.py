"""Passes the results of a command's parallel work to an event loop in the order of submission, from generator 4 on.

The order alone is not enough: two results that arrive close together would interleave the tasks that they wake. So a
result also waits until the command is idle, which means that it has no callback ready to run.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from contextvars import Context

from .report import warn

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Seconds for which a result waits for an earlier job, which may in turn be waiting for that result.
JOB_HOLD_LIMIT = 5.0
# The same for an earlier call to an upstream, which is slow when it is made and immediate in a replay.
CALL_HOLD_LIMIT = 120.0
# A command that spins on `sleep(0)` is never idle. It gets its next result after this many iterations of the loop.
MAX_BUSY_ITERATIONS = 1000


class Ticket:
    """The place of one job or call in the order."""

    deliver: Callable[[], object]

    def __init__(self, name: str) -> None:
        self.name = name
        self.calls_upstream = False


class Sequencer:
    """Orders one command's results on one event loop. Only that loop's thread may call its methods."""

    def __init__(self, loop: Any, position: int) -> None:
        self.loop = loop
        # Set whenever the command schedules a callback.
        self.is_busy = False
        self._position = position
        # In the order of submission. The first one is always unfinished.
        self._tickets: OrderedDict[Ticket, None] = OrderedDict()
        # The finished ones among them, each with the loop's time at which it finished.
        self._held: OrderedDict[Ticket, float] = OrderedDict()
        # Callbacks that only wait for the command to be idle.
        self._ready: deque[Callable[[], object]] = deque()
        self._stall_timer: Any = None
        self._has_reported = False

    def submit(self, ticket: Ticket) -> None:
        self._tickets[ticket] = None

    def finish(self, ticket: Ticket, deliver: Callable[[], object]) -> None:
        """Calls `deliver` after the results of all earlier tickets."""
        if ticket not in self._tickets:
            self._when_idle(deliver)
            return
        ticket.deliver = deliver
        self._held[ticket] = self.loop.time()
        self._advance()

    def withdraw(self, ticket: Ticket) -> None:
        """Lets later results overtake a ticket that is unfinished."""
        if ticket in self._tickets and ticket not in self._held:
            del self._tickets[ticket]
            self._advance()

    def before_timeout(self, expire: Callable[[], object]) -> None:
        """Delivers every finished result and then calls `expire`, so that work which ended in time never times out."""
        while self._held:
            self._overtake("a timeout expired")
        if self._ready:
            self._when_idle(expire)
        else:
            expire()

    def _first(self) -> Ticket:
        return next(iter(self._tickets))

    def _advance(self) -> None:
        while self._held and self._first() in self._held:
            ticket, _ = self._tickets.popitem(last=False)
            del self._held[ticket]
            self._when_idle(ticket.deliver)
        if self._stall_timer is not None:
            self._stall_timer.cancel()
            self._stall_timer = None
        if self._held:
            limit = self._hold_limit()
            due = next(iter(self._held.values())) + limit
            self._stall_timer = self.loop.call_at(due, self._on_stall, limit, context=Context())

    def _hold_limit(self) -> float:
        return CALL_HOLD_LIMIT if self._first().calls_upstream else JOB_HOLD_LIMIT

    def _on_stall(self, limit: float) -> None:
        if self._hold_limit() > limit:
            self._advance()  # The job has called an upstream since the timer started.
        else:
            self._overtake(f"it had waited {limit:g} s")

    def _overtake(self, reason: str) -> None:
        ticket = self._first()
        if not self._has_reported:
            self._has_reported = True
            warn(
                f"command {self._position} got a later result before that of {ticket.name}, because {reason}. "
                "Replicas diverge if the command depends on the order of these results."
            )
        self.withdraw(ticket)

    def _when_idle(self, callback: Callable[[], object]) -> None:
        self._ready.append(callback)
        if len(self._ready) == 1:
            self._schedule_check(0)

    def _schedule_check(self, iterations: int) -> None:
        # The loop runs callbacks in order. If none of those before the check schedules another, the command is idle.
        self.loop.call_soon(self._check_idle, iterations, context=Context())
        self.is_busy = False

    def _check_idle(self, iterations: int) -> None:
        if self.is_busy and iterations < MAX_BUSY_ITERATIONS:
            self._schedule_check(iterations + 1)
            return
        try:
            self._ready[0]()
        finally:
            self._ready.popleft()
            if self._ready:
                self._schedule_check(0)
