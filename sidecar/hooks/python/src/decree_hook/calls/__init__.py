"""Decides where an HTTP request goes, and with which headers. The modules of this package connect that to clients.

Each call to an upstream is marked with the command that makes it, so that the sidecar records only commands' calls.
Barriers and a command's reads of its own class get the mark too, so that they do not wait for the caller's own handler.
From generator 7 on, a command's request that matches one of its routes goes to the sidecar instead of its own host.
From generator 8 on, so does every other one, unless its address stays direct. One that cannot be routed is refused.

Both happen just before a request is sent. A redirect therefore cannot carry the headers to another server, and the
application's response keeps its URL. A version of a library that lacks what is patched keeps working, without either.

From generator 4 on, an asynchronous call also returns in the order of submission. Its body is read first, so that the
caller does not wait for the network again. The module `streams` handles the exception.
"""

from __future__ import annotations

import _socket

from .. import connections, direct, refusals
from ..addresses import LOOPBACK, is_local_api, is_own_class
from ..context import marked_command, marked_scope, stream
from ..results import note_upstream_call
from ..routes import UPSTREAMS_PATH, Url
from . import streams, trust
from .settings import Limits, Proxy

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

    from ..routes import Routes

    Header = Callable[[str], "str | None"]

# The sidecar records no larger body. Its limit depends on the protocol level, not on the generator.
MAX_RECORDED_BYTES = 16 << 20

_MARK = "decree-command"
_ORIGIN = "decree-origin"
_ACCEPT_STREAM = "decree-accept-stream"
_BARRIER_PATH = "/v1/barrier"
_READ_HEADER = "decree-read"


class Call:
    """An HTTP request that the calling code is about to send. Constructing one has no effect.

    `uses_unix_socket` is called only if the answer decides where the request goes. `proxy` is the one that the client
    would use.
    """

    def __init__(
        self,
        method: str,
        url: Url,
        header_names: Iterable[str],
        uses_unix_socket: Callable[[], bool],
        proxy: Proxy | None = None,
        is_routable: bool = True,
    ) -> None:
        names = {name.lower() for name in header_names}
        command = self._command = marked_command()
        self._is_routable = is_routable and method != "CONNECT" and "upgrade" not in names
        self._proxy = proxy
        self.requested = url
        # True if the request is neither routed nor allowed to stay direct.
        self.is_refused = False
        routed = command.routes.resolve(url) if command and command.routes and self._is_routable else None
        routes = refusals.guarding_routes()
        self._is_guarded = routes is not None
        is_external = routes is not None and not refusals.is_decree(routes, url.host, url.port)
        if routes is not None and is_external and routed is None:
            is_left_alone = refusals.stays_direct(routes, (url.host,), url.port)
            if not is_left_alone and not uses_unix_socket():
                routed = self._route_by_default(routes)
                self.is_refused = routed is None
        # Where to send the request.
        self.url = routed or url
        self.is_routed = routed is not None
        self.is_marked = self.is_routed or self._needs_mark(names, is_external, uses_unix_socket)
        self.is_upstream = self.is_marked and self.url.target.startswith(UPSTREAMS_PATH)
        self.accepts_stream = self.is_upstream and command is not None and command.capabilities.stream_reads
        # True if the sidecar enforces the client's time limits, and reports a failure in a header.
        self.is_delegated = self.is_upstream and self._is_guarded
        # True if the client's connection would lead elsewhere than to the sidecar, for which the request is meant.
        self.needs_own_connection = self.is_routed
        if proxy is not None and self.url.scheme == "http" and self.url.host in LOOPBACK:
            self.needs_own_connection = self.is_marked or is_local_api(self.url.port)

    def _route_by_default(self, routes: Routes) -> Url | None:
        # The sidecar would bypass any other kind of proxy.
        if self._is_routable and (self._proxy is None or self._proxy.scheme == "http"):
            return routes.resolve_by_default(self.requested)
        return None

    def _needs_mark(self, header_names: set[str], is_external: bool, uses_unix_socket: Callable[[], bool]) -> bool:
        url, command = self.url, self._command
        if url.scheme != "http":
            return False
        if command is not None and command.capabilities.handlers and is_own_class(url.host, url.port):
            return True
        path = url.target.partition("?")[0]
        if path.startswith(UPSTREAMS_PATH) or path == _BARRIER_PATH or _READ_HEADER in header_names:
            return (url.host in LOOPBACK and not is_external) or uses_unix_socket()
        return False

    def header_changes(self, has_own_connection: bool, limits: Limits) -> dict[str, str | None]:
        """Returns the headers to replace, by their lower-case names. None removes one. The request must follow."""
        changes: dict[str, str | None] = {}
        if has_own_connection:
            changes.update({"host": self.url.authority, "proxy-authorization": None})
        if self.is_marked:
            changes[_MARK] = "none" if self._command is None else str(self._command.position)
        if self.is_upstream:
            note_upstream_call()
            changes[_ORIGIN] = self.requested.origin if self.is_routed else None
            changes[_ACCEPT_STREAM] = "1" if self.accepts_stream else None
        scope = marked_scope()
        if self.is_delegated and scope is not None:
            changes["decree-task"] = stream(scope).tag()
            changes["decree-timeout"] = limits.header()
            changes["decree-proxy"] = self._proxy.header(self.requested) if self._proxy and self.is_routed else None
            changes["decree-detached"] = "1" if scope.request.is_detached() else None
            if self.requested.scheme == "https":
                trust.publish()
        return changes

    def check(self, error: refusals.Error = refusals.connection_error) -> None:
        """Raises `error` if the request must not be sent."""
        if self.is_refused:
            self.refuse(error)

    def refuse(self, error: refusals.Error) -> None:
        refusals.refuse(self._direct_scheme(), self.requested.host, self.requested.port, error)

    def report_if_direct(self) -> None:
        """Applies before generator 8. The caller leaves out requests through Unix sockets."""
        if not self._is_guarded and not self.is_marked and self.url.host:
            direct.report(self._direct_scheme(), self.url.host, self.url.port)

    def _direct_scheme(self) -> str:
        return "https" if self.requested.scheme in ("https", "wss") else "http"

    def failure(self, header: Header, timeout: refusals.Error, connect: refusals.Error) -> Exception | None:
        """Returns the error to raise in place of the response whose headers `header` looks up, if there is one."""
        if not self.is_delegated:
            return None
        kind, _, message = (header("decree-error") or "").partition(" ")
        error = {"timeout": timeout, "connect": connect}.get(kind)
        return None if error is None else error(message)

    def guard_socket(self, sock: Any) -> None:
        """Has later writes to the socket checked, because no request describes them, as after a switch of protocols."""
        if not is_unix(sock):
            connections.note(sock, (self.requested.host, self.requested.port, ""))

    def stream_units(self, header: Header) -> streams.Units | None:
        """Returns a buffer for the response's body if that is a stream."""
        if self._command is None or not self.accepts_stream:
            return None
        return streams.units_of(header, self._command.capabilities)


def may_be_recorded(content_length: str | bytes) -> bool:
    """A whole recorded response has a known length. A stream from an upstream without `record` must not be buffered."""
    return content_length.isdigit() and 0 < int(content_length) <= MAX_RECORDED_BYTES


def is_unix(sock: Any) -> bool:
    return getattr(sock, "family", None) == _socket.AF_UNIX
