"""Covers `http.client`, and so urllib. The module `urllib3_pools` adds what urllib3 and requests need."""

from __future__ import annotations

import io
import sys

from ..patching import replaces
from ..routes import Url
from . import MAX_RECORDED_BYTES, Call, is_unix, streams

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_HTTPS_PORT = 443
# Holds the largest unit as one chunk.
_BUFFER_SIZE = MAX_RECORDED_BYTES + 64


class _UnitChunks(io.RawIOBase):
    """A response's body in chunked encoding, with one unit in each chunk and one chunk in each read.

    It replaces the response's file, because urllib3 reads that directly.
    """

    def __init__(self, response: Any, kind: str) -> None:
        self._source: Any = response.__new__(type(response))
        vars(self._source).update(vars(response))
        self._pieces = iter(self._source.read1, b"")
        self._units = streams.Units(kind)
        self._chunk = b""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._chunk:
            unit = self._units.read(self._pieces)
            self._chunk = b"%x\r\n%b\r\n" % (len(unit), unit)
        size = min(len(buffer), len(self._chunk))
        buffer[:size] = self._chunk[:size]
        self._chunk = self._chunk[size:]
        return size

    def fileno(self) -> Any:
        return self._source.fileno()

    def close(self) -> None:
        self._source.close()
        super().close()


def uses_tcp(connection: Any) -> bool:
    """A subclass may connect to a Unix socket, whatever its host."""
    if connection.sock is not None:
        return not is_unix(connection.sock)
    return str(getattr(connection.connect, "__module__", "")).startswith(("http.client", "urllib3."))


def _describe(connection: Any, method: str, target: str, header_names: list[str]) -> tuple[Call, bool]:
    """Returns the call, and whether the connection leads to a proxy."""

    def uses_unix_socket() -> bool:
        # Sending would connect next anyway.
        if connection.sock is None and connection.auto_open:
            connection.connect()
        return is_unix(connection.sock)

    scheme = "https" if connection.default_port == _HTTPS_PORT else "http"
    url = Url.parse(target)  # Only a request to a forward proxy has a whole URL.
    if url is None and connection._tunnel_host:
        url = Url(scheme, connection._tunnel_host, connection._tunnel_port, target)
    has_proxy = url is not None
    url = url or Url(scheme, connection.host, connection.port, target)
    return Call(method, url, header_names, uses_unix_socket), has_proxy


def _connect_to_sidecar(connection: Any, url: Url) -> None:
    """Gives the connection a socket for one request. It reconnects to its own host for the next one."""
    if connection.sock is not None:
        connection.sock.close()
        connection.sock = None
    socket = sys.modules["socket"]
    connection.sock = connection._decree_socket = socket.create_connection((url.host, url.port), connection.timeout)
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _header_name(line: bytes) -> str:
    return line.partition(b":")[0].decode("latin-1").lower()


def patch_http_client(module: Any) -> None:
    cls = module.HTTPConnection
    real_send, real_getresponse = cls._send_output, cls.getresponse

    @replaces(cls, "_send_output")
    def send_output(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not self._buffer or self._buffer[0].count(b" ") != 2:
            return real_send(self, *args, **kwargs)
        request_line, *headers = self._buffer
        self._buffer = []  # A failure to connect must not leave these lines for the next request.
        method, target, version = request_line.decode("latin-1").split(" ")
        call = vars(self).pop("_decree_call", None)
        has_own_connection = call is not None
        if call is None:
            call, has_proxy = _describe(self, method, target, [_header_name(line) for line in headers])
            has_own_connection = call.needs_own_connection(has_proxy)
        if has_own_connection:
            _connect_to_sidecar(self, call.url)
            request_line = f"{method} {call.url.target} {version}".encode("latin-1")
        changes = call.header_changes(has_own_connection)
        kept = [line for line in headers if _header_name(line) not in changes]
        added = [f"{name}: {value}".encode("latin-1") for name, value in changes.items() if value is not None]
        self._buffer = [request_line, *kept, *added]
        self._decree_accepts_stream = call.accepts_stream
        try:
            return real_send(self, *args, **kwargs)
        finally:
            if uses_tcp(self):
                call.report_if_direct()

    @replaces(cls, "getresponse")
    def getresponse(self: Any, *args: Any, **kwargs: Any) -> Any:
        # After an error, the socket stays until the caller closes the connection. urllib3 1.26 calls this twice.
        response = real_getresponse(self, *args, **kwargs)
        own_socket = vars(self).pop("_decree_socket", None)
        if own_socket is not None and own_socket is self.sock:
            self.sock = None
            own_socket.close()  # The response's file keeps it open.
        if vars(self).pop("_decree_accepts_stream", False) and response.chunked and response.fp is not None:
            kind = response.headers.get(streams.HEADER)
            if streams.is_stream(kind):
                response.fp = io.BufferedReader(_UnitChunks(response, kind), _BUFFER_SIZE)
        return response
