"""Tells the sidecar which addresses commands reach directly, because every replica and every replay repeats such calls.

`crds/wire/src/hook.rs` specifies the files. Nothing here may fail a command, or use its clock or entropy.
"""

from __future__ import annotations

from contextvars import ContextVar

from . import files
from .addresses import LOOPBACK, is_local_api, is_own_class
from .context import marked_command, real_monotonic
from .report import describe
from .tracers import is_called_from

MAX_ADDRESSES = 32
# Seconds between two writes of one file.
REWRITE_INTERVAL = 60.0
_MAX_NAME_LENGTH = 100
_NAME_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyz0123456789.-")

# The code that sends telemetry. Whole packages cannot be listed, because their wrappers are on the stack of the
# application's own calls too.
_EXPORTERS = (
    "agents.tracing.processors.", "azure.monitor.opentelemetry.exporter.", "datadog.api.", "datadog.dogstatsd.",
    "ddtrace.internal.agent.", "ddtrace.internal.periodic.", "ddtrace.internal.remoteconfig.",
    "ddtrace.internal.telemetry.", "ddtrace.internal.writer.", "ddtrace.llmobs._writer.", "elasticapm.transport.",
    "langfuse._task_manager.", "langfuse._utils.request.", "langsmith._internal._background_thread.",
    "langsmith.async_client.", "langsmith.client.", "logfire._internal.exporters.", "logging.",
    "newrelic.common.agent_http.", "opentelemetry.exporter.", "opentelemetry.sdk._logs._internal.export.",
    "opentelemetry.sdk._shared_internal.", "opentelemetry.sdk.metrics._internal.export.",
    "opentelemetry.sdk.trace.export.", "posthog._async_request.", "posthog.capture_send.", "posthog.consumer.",
    "posthog.metrics_capture.", "posthog.request.", "posthog.tracing._transport.", "prometheus_client.exposition.",
    "sentry_sdk.transport.", "sentry_sdk.worker.", "statsd.",
)  # fmt: skip
# These connect in the caller's thread, sometimes before there is a request.
_BLOCKING_CLIENTS = ("decree_hook.calls.http_client.", "http.client.", "urllib3.", "urllib3_future.")

_in_http_client: ContextVar[bool] = ContextVar("decree_in_http_client", default=False)
# The time of the latest write, by the name of the file.
_written: dict[str, float] = {}


class HttpClientScope:
    """Within this context manager, connections belong to an HTTP client, also in the tasks that it starts.

    The client reports its request instead, since the connection may be to a proxy.
    """

    def __enter__(self) -> None:
        self._outer = _in_http_client.get()
        _in_http_client.set(True)

    def __exit__(self, *_error: object) -> None:
        _in_http_client.set(self._outer)


def is_in_http_scope() -> bool:
    return _in_http_client.get()


def is_http_client() -> bool:
    """Whether a connection that the calling code opens belongs to a covered HTTP client."""
    return is_in_http_scope() or is_called_from(_BLOCKING_CLIENTS)


def is_exporter() -> bool:
    return is_called_from(_EXPORTERS)


def report(scheme: str, host: str, port: int) -> None:
    """Reports the address if the calling code works for a command."""
    command = marked_command()
    host = host.lower()
    if command is None or not host.isprintable() or " " in host or not host:
        return
    if is_own_class(host, port) or (host in LOOPBACK and is_local_api(port)):
        return
    safe_host = "".join(char if char in _NAME_CHARACTERS else "_" for char in host[:_MAX_NAME_LENGTH])
    name = f"direct-{safe_host}_{port}"
    now = real_monotonic()
    previous = _written.get(name)
    is_due = len(_written) < MAX_ADDRESSES if previous is None else now - previous >= REWRITE_INTERVAL
    if is_due and not is_exporter():
        _written[name] = now
        line = f"{scheme} {host} {port} {describe(command.method, command.target)}\n"
        try:
            files.publish_status(name, line.encode(errors="replace"))
        except OSError:
            pass  # Only a warning is lost.
