"""The protocol between the sidecar and the hook. The modules of this package connect it to HTTP servers.

`crds/wire/src/hook.rs` specifies the protocol.
"""

from __future__ import annotations

import re
from hmac import compare_digest

from .. import identity, written
from ..capabilities import BY_GENERATOR
from ..context import Request, Scope, current, process
from ..generator import Entropy
from ..handlers import Handler, registry
from ..monotonic import note_command
from ..routes import Routes

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from contextvars import Token

HEADER = "decree-hook"
ROUTES_HEADER = "decree-hook-routes"
PROBE_PATH = "/.decree/hook"
SUPPORTED_VERSIONS = ",".join(BY_GENERATOR)
# The number of bytes to read at a time from the body of a refused request.
DRAIN_SIZE = 1 << 16

_COMMAND = re.compile(
    f"(?P<generator>{'|'.join(BY_GENERATOR)})"
    r" (?P<position>[0-9]{1,20}|load|read) (?P<time>[0-9]{1,20}) (?P<entropy>[0-9a-fA-F]{64})"
    r"(?: (?P<process>[!-~]+) (?P<label>[!-~]+) (?P<key>[!-~]+) (?P<wait>[0-9]{1,20}|release))?"
)
_READ = re.compile("clock (?P<floor>[0-9]{1,15}) (?P<lag>[0-9]{1,15})(?: (?P<process>[!-~]+))?")


class Reply:
    """The hook's own response, which has no body. The application does not see the request."""

    __slots__ = ("headers", "reason", "status")

    def __init__(self, status: int, reason: str, headers: list[tuple[str, str]], running: list[str]) -> None:
        self.status = status
        self.reason = reason
        self.headers = [*headers, ("decree-hook-process", identity.own()), ("content-length", "0")]
        if running:
            self.headers.append(("decree-hook-running", " ".join(running)))


class _Delivery:
    """A command as it arrived: the fields of its header, its method and target, and the values of `ROUTES_HEADER`."""

    __slots__ = ("fields", "method", "routes", "target")

    def __init__(self, fields: re.Match[str], method: str, target: str, routes: Sequence[str]) -> None:
        self.fields = fields
        self.method = method
        self.target = target
        self.routes = routes


class Blocked:
    """A command that running handlers block. It has no clock or entropy yet. The module `holding` waits with it."""

    __slots__ = ("_blockers", "_command", "_handler", "wait")

    def __init__(self, command: _Delivery, handler: Handler, blockers: list[str]) -> None:
        self._command = command
        self._handler = handler
        self._blockers = blockers
        # The longest time to hold the command, in seconds.
        self.wait = int(command.fields["wait"]) / 1000

    def retry(self, on_change: Callable[[], None]) -> Request | None:
        """Starts the command, or returns None and calls `on_change` later, when another attempt may succeed."""
        self._blockers = registry.start(self._handler, on_change)
        return None if self._blockers else _start(self._command, self._handler)

    def refuse(self) -> Reply:
        return _refusal("handler", self._blockers)


def begin(values: Iterable[str], method: str, path: str, routes: Sequence[str] = ()) -> Request | Reply | Blocked:
    """Starts a request whose `decree-hook` headers had `values`, unless it is the probe, refused or blocked.

    `path` is not decoded, and may have a query. `routes` are the values of the `decree-hook-routes` headers.
    """
    is_for_another_process = False
    for value in values:
        # Servers join repeated headers with commas, and a client may have sent one of its own.
        for part in value.split(","):
            token, _, fields = part.strip().partition(" ")
            if token == "process":
                # This value needs no token, so it must not override one that has the token.
                is_for_another_process |= fields != identity.own()
                continue
            if not compare_digest(token.encode("ascii", "replace"), process.token):
                continue
            if read := _READ.fullmatch(fields):
                return _start_read(read)
            command = _COMMAND.fullmatch(fields)
            if command and command["process"] is None:
                return _start(_Delivery(command, method, path, routes), None)
            if command and BY_GENERATOR[command["generator"]].handlers:
                return _admit(_Delivery(command, method, path, routes))
            kind, _, expected = fields.partition(" ")
            if kind == "probe" and method == "GET" and path.endswith(PROBE_PATH) and process.healthy:
                return _answer_probe(expected)
    return _refusal("process", []) if is_for_another_process else Request()


def _start_read(fields: re.Match[str]) -> Request | Reply:
    if fields["process"] not in (None, identity.own()):
        return _refusal("process", [])
    request = Request()
    request.read_clock = int(fields["floor"]) * 1_000_000, int(fields["lag"]) * 1_000_000
    return request


def _answer_probe(expected_process: str) -> Reply:
    process.serving = True
    headers = [(HEADER, SUPPORTED_VERSIONS)]
    if identity.is_other_running(expected_process):
        headers.append(("decree-hook-other", "running"))
    return Reply(200, "OK", headers, registry.oldest_labels())


def _refusal(cause: str, blockers: list[str]) -> Reply:
    return Reply(503, "Service Unavailable", [("decree-hook-refused", cause)], blockers)


def _accepts(expected_process: str) -> bool:
    if expected_process.startswith("~"):
        return not identity.is_other_running(expected_process[1:])
    return expected_process in ("-", identity.own())


def _admit(delivery: _Delivery) -> Request | Reply | Blocked:
    command = delivery.fields
    if not _accepts(command["process"]):
        return _refusal("process", [])
    label = command["label"]
    handler = Handler(None if label == "-" else label, command["key"])
    if command["wait"] == "release":
        registry.release_and_start(handler)
    elif blockers := registry.start(handler):
        return Blocked(delivery, handler, blockers)
    return _start(delivery, handler)


def _start(delivery: _Delivery, handler: Handler | None) -> Request:
    command = delivery.fields
    position = int(command["position"]) if command["position"].isdigit() else None
    entropy = Entropy(bytes.fromhex(command["entropy"]))
    request = Request.command(BY_GENERATOR[command["generator"]], position, int(command["time"]) * 1_000_000, entropy)
    request.handler = handler
    request.method, request.target = delivery.method, delivery.target
    if delivery.routes and request.capabilities.routed_calls:
        request.routes = Routes.parse(delivery.routes[-1])
    if command["position"] == "read":
        request.is_replay_read = True
    else:
        request.supersede_previous()
    note_command(request)
    written.watch()
    return request


def finish(request: Request) -> None:
    """Ends a request and its handler."""
    request.finish()
    if request.handler is not None:
        registry.end(request.handler)


def end(request: Request, token: Token[Scope | None]) -> None:
    """Ends a request that a coroutine handled, and leaves its scope."""
    finish(request)
    leave(token)


def leave(token: Token[Scope | None]) -> None:
    """Restores the scope that a coroutine replaced."""
    try:
        current.reset(token)
    except ValueError:
        return  # The garbage collector closed the coroutine, in the context of unrelated code.
