"""Decides where an HTTP request goes, and with which headers. The modules of this package connect that to clients.

Each call to an upstream is marked with the command that makes it, so that the sidecar records only commands' calls.
Barriers and a command's reads of its own class get the mark too, so that they do not wait for the caller's own handler.
From generator 7 on, a command's request that matches one of its routes goes to the sidecar instead of its own host.

Both happen just before a request is sent. A redirect therefore cannot carry the headers to another server, and the
application's response keeps its URL. A version of a library that lacks what is patched keeps working, without either.

From generator 4 on, an asynchronous call also returns in the order of submission. Its body is read first, so that the
caller does not wait for the network again. The module `streams` handles the exception.
"""

from __future__ import annotations

import _socket

from .. import direct
from ..addresses import LOOPBACK, is_local_api, is_own_class
from ..context import current_command
from ..results import note_upstream_call
from ..routes import UPSTREAMS_PATH, Url

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

# The sidecar records no larger body. Its limit depends on the protocol level, not on the generator.
MAX_RECORDED_BYTES = 16 << 20

_MARK = "decree-command"
_ORIGIN = "decree-origin"
_ACCEPT_STREAM = "decree-accept-stream"
_BARRIER_PATH = "/v1/barrier"
_READ_HEADER = "decree-read"


class Call:
    """An HTTP request that the calling code is about to send.

    `uses_unix_socket` is called only if the answer decides whether the request is for the sidecar.
    """

    def __init__(
        self, method: str, url: Url, header_names: Iterable[str], uses_unix_socket: Callable[[], bool]
    ) -> None:
        names = {name.lower() for name in header_names}
        command = self._command = current_command()
        routed = None
        if command is not None and command.routes is not None and method != "CONNECT" and "upgrade" not in names:
            routed = command.routes.resolve(url)
        self._requested = url
        # Where to send the request.
        self.url = routed or url
        self.is_routed = routed is not None
        self.is_marked = self.is_routed or (url.scheme == "http" and self._needs_mark(names, uses_unix_socket))
        self.is_upstream = self.is_marked and self.url.target.startswith(UPSTREAMS_PATH)
        self.accepts_stream = self.is_upstream and command is not None and command.capabilities.stream_reads

    def _needs_mark(self, header_names: set[str], uses_unix_socket: Callable[[], bool]) -> bool:
        url, command = self.url, self._command
        if command is not None and command.capabilities.handlers and is_own_class(url.host, url.port):
            return True
        path = url.target.partition("?")[0]
        if path.startswith(UPSTREAMS_PATH) or path == _BARRIER_PATH or _READ_HEADER in header_names:
            return url.host in LOOPBACK or uses_unix_socket()
        return False

    def needs_own_connection(self, has_proxy: bool) -> bool:
        """Whether the client's connection would lead elsewhere than to the sidecar, for which the request is meant."""
        url = self.url
        if has_proxy and url.scheme == "http" and url.host in LOOPBACK:
            return self.is_marked or is_local_api(url.port)
        return self.is_routed

    def header_changes(self, has_own_connection: bool) -> dict[str, str | None]:
        """Returns the headers to replace, by their lower-case names. None removes one."""
        changes: dict[str, str | None] = {}
        if has_own_connection:
            changes.update({"host": self.url.authority, "proxy-authorization": None})
        if self.is_marked:
            changes[_MARK] = "none" if self._command is None else str(self._command.position)
        if self.is_upstream:
            note_upstream_call()
            changes[_ORIGIN] = self._requested.origin if self.is_routed else None
            changes[_ACCEPT_STREAM] = "1" if self.accepts_stream else None
        return changes

    def report_if_direct(self) -> None:
        """The caller leaves out requests through Unix sockets."""
        url = self.url
        if not self.is_marked and url.host:
            direct.report("https" if url.scheme in ("https", "wss") else "http", url.host, url.port)


def may_be_recorded(content_length: str | bytes) -> bool:
    """A whole recorded response has a known length. A stream from an upstream without `record` must not be buffered."""
    return content_length.isdigit() and 0 < int(content_length) <= MAX_RECORDED_BYTES


def is_unix(sock: Any) -> bool:
    return getattr(sock, "family", None) == _socket.AF_UNIX
