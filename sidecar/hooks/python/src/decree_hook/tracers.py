"""Keeps tracers out of a command, so that adding or removing one does not change a replay.

From generator 2 on, a tracer's own code gets the real clock and real randomness. These lists are part of that format.
"""

from __future__ import annotations

import sys

from .context import Scope, command_scope, process

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType

TRACERS = (
    "agents.tracing.", "ddtrace.", "elasticapm.", "langfuse.", "langsmith.", "logfire.", "newrelic.",
    "openinference.", "opentelemetry.", "sentry_sdk.",
)  # fmt: skip

# Code that draws for its caller. It includes the tracers' wrappers, whose target may be `uuid4` itself.
INTERMEDIARIES = (
    "decree_hook.", "logging.", "random.", "secrets.", "uuid.", "uuid_utils.",
    "ddtrace.appsec.", "ddtrace.contrib.internal.futures.", "langsmith._internal._uuid.", "langsmith.uuid.",
    "opentelemetry.instrumentation.asyncio.", "opentelemetry.instrumentation.threading.",
    "sentry_sdk.integrations.threading.",
)  # fmt: skip


def is_tracer(module: object) -> bool:
    return f"{module}.".startswith(TRACERS)


def is_called_from(modules: tuple[str, ...]) -> bool:
    """Whether any function on the stack is in one of these modules or packages, whose names end with a dot."""
    frame = sys._getframe().f_back
    while frame is not None:
        if f"{frame.f_globals.get('__name__')}.".startswith(modules):
            return True
        frame = frame.f_back
    return False


def caller_scope() -> Scope | None:
    """Returns the scope whose clock and randomness the calling code gets."""
    scope = command_scope()
    if scope is None or not process.traced or not scope.request.capabilities.real_tracers:
        return scope
    return None if _is_tracer_frame(sys._getframe(1).f_back) else scope


def is_tracer_calling() -> bool:
    return process.traced and _is_tracer_frame(sys._getframe(1).f_back)


def _is_tracer_frame(frame: FrameType | None) -> bool:
    """Whether the first frame from this one on that is no intermediary's belongs to a tracer."""
    while frame is not None:
        module = f"{frame.f_globals.get('__name__')}."
        if not module.startswith(INTERMEDIARIES):
            return module.startswith(TRACERS)
        frame = frame.f_back
    return False
