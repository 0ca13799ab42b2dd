"""Covers `http.client`, and so urllib. The module `urllib3_pools` adds what urllib3 and requests need."""

from __future__ import annotations

import io
import sys

from .. import refusals
from ..direct import HttpClientScope, is_in_http_scope
from ..patching import replaces
from ..routes import Url
from . import MAX_RECORDED_BYTES, Call, is_unix, streams
from .settings import Limits, Proxy, proxy_authorization, socket_seconds

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_HTTPS_PORT = 443
_USUAL_MODULES = ("http.client", "urllib3.", "urllib3_future.")
# Holds the largest unit as one chunk.
_BUFFER_SIZE = MAX_RECORDED_BYTES + 64


class _UnitChunks(io.RawIOBase):
    """A response's body in chunked encoding, with one unit in each chunk and one chunk in each read.

    It replaces the response's file, because urllib3 reads that directly.
    """

    def __init__(self, response: Any, units: streams.Units) -> None:
        self._source: Any = response.__new__(type(response))
        vars(self._source).update(vars(response))
        self._pieces = iter(self._source.read1, b"")
        self._units = units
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


def connects_as_usual(connection: Any) -> bool:
    """A subclass may connect to a Unix socket, whatever its host. `connection` can also be a class."""
    methods = (connection.connect, getattr(connection, "_new_conn", connection.connect))
    return all(str(getattr(method, "__module__", "")).startswith(_USUAL_MODULES) for method in methods)


def uses_tcp(connection: Any) -> bool:
    return connects_as_usual(connection) if connection.sock is None else not is_unix(connection.sock)


def reaches_unix_socket(connection: Any) -> bool:
    """Connects if there is no other way to tell."""
    if connection.sock is None and connection.auto_open and not connects_as_usual(connection):
        try:
            with HttpClientScope():
                connection.connect()
        except Exception as error:
            return isinstance(error, (FileNotFoundError, PermissionError))
    return is_unix(connection.sock)


def _describe(connection: Any, method: str, target: str, headers: dict[str, str]) -> Call:
    scheme = "https" if connection.default_port == _HTTPS_PORT else "http"
    url = Url.parse(target)  # Only a request to a forward proxy has a whole URL.
    proxy = None
    if url is not None:
        proxy = Proxy(scheme, connection.host, connection.port, proxy_authorization(headers.items()))
    elif connection._tunnel_host:
        url = Url(scheme, connection._tunnel_host, connection._tunnel_port, target)
        proxy = Proxy("http", connection.host, connection.port, proxy_authorization(connection._tunnel_headers.items()))
    else:
        url = Url(scheme, connection.host, connection.port, target)
    return Call(method, url, headers, lambda: reaches_unix_socket(connection), proxy)


def _close_socket(connection: Any) -> None:
    if connection.sock is not None:
        connection.sock.close()  # A response's file keeps it open.
        connection.sock = None


def _connect_to_sidecar(connection: Any, url: Url, timeout: object) -> None:
    """Gives the connection a socket for one request. It reconnects to its own host for the next one."""
    _close_socket(connection)
    socket = sys.modules["socket"]
    connection.sock = connection._decree_socket = socket.create_connection((url.host, url.port), timeout)
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _leave_sidecar(connection: Any) -> None:
    if vars(connection).pop("_decree_socket", None) is connection.sock:
        _close_socket(connection)


def _restore_timeout(connection: Any) -> None:
    """Undoes what an earlier call did to a Unix socket that the connection has kept."""
    sock, seconds = vars(connection).pop("_decree_timeout", (None, None))
    if sock is not None and sock is connection.sock and sock.gettimeout() is None:
        sock.settimeout(seconds)


def _limits(connection: Any) -> Limits:
    get_timeout = getattr(connection.sock, "gettimeout", None)
    return Limits(socket_seconds(connection.timeout if get_timeout is None else get_timeout()))


def _split_header(line: bytes) -> tuple[str, str]:
    name, _, value = line.decode("latin-1").partition(":")
    return name.lower(), value.strip()


def _patch_connect(cls: Any) -> None:
    """An explicit `connect` must not depend on the real host, which can be gone in a replay."""
    real_connect = cls.connect

    @replaces(cls, "connect")
    def connect(self: Any) -> Any:
        if type(self).connect is not connect or is_in_http_scope() or refusals.guarding_routes() is None:
            return real_connect(self)
        call = _describe(self, "GET", "/", {})
        if not call.is_routed:
            return real_connect(self)
        _connect_to_sidecar(self, call.url, None)
        self.sock.settimeout(socket_seconds(self.timeout))
        # A request replaces this socket, so any bytes that are written to it bypass the routing.
        call.guard_socket(self.sock)
        return None


def patch_http_client(module: Any) -> None:
    cls = module.HTTPConnection
    real_send, real_getresponse = cls._send_output, cls.getresponse
    _patch_connect(cls)
    if hasattr(module, "HTTPSConnection"):
        _patch_connect(module.HTTPSConnection)

    @replaces(cls, "_send_output")
    def send_output(self: Any, *args: Any, **kwargs: Any) -> Any:
        if not self._buffer or self._buffer[0].count(b" ") != 2:
            return real_send(self, *args, **kwargs)
        request_line, *lines = self._buffer
        self._buffer = []  # A failure to connect must not leave these lines for the next request.
        method, target, version = request_line.decode("latin-1").split(" ")
        headers = [_split_header(line) for line in lines]
        _restore_timeout(self)
        limits = vars(self).pop("_decree_limits", None) or _limits(self)
        _leave_sidecar(self)
        call = vars(self).pop("_decree_call", None)
        has_own_connection = call is not None
        if call is None:
            call = _describe(self, method, target, dict(headers))
            call.check()
            has_own_connection = call.needs_own_connection or (call.is_delegated and uses_tcp(self))
        if has_own_connection:
            _connect_to_sidecar(self, call.url, None if call.is_delegated else self.timeout)
            request_line = f"{method} {call.url.target} {version}".encode("latin-1")
        changes = call.header_changes(has_own_connection, limits)
        kept = [line for line, (name, _) in zip(lines, headers) if name not in changes]
        added = [f"{name}: {value}".encode("latin-1") for name, value in changes.items() if value is not None]
        self._buffer = [request_line, *kept, *added]
        self._decree_sent = call
        try:
            with HttpClientScope():
                return real_send(self, *args, **kwargs)
        finally:
            if uses_tcp(self):
                call.report_if_direct()

    @replaces(cls, "getresponse")
    def getresponse(self: Any, *args: Any, **kwargs: Any) -> Any:
        call, sock = vars(self).get("_decree_sent"), self.sock
        if call is not None and call.is_delegated and sock is not None:
            self._decree_timeout = sock, sock.gettimeout()
            sock.settimeout(None)
        # After an error, the socket stays until the caller closes the connection. urllib3 1.26 calls this twice.
        response = real_getresponse(self, *args, **kwargs)
        _leave_sidecar(self)
        if vars(self).pop("_decree_sent", None) is None or call is None:
            return response
        if error := call.failure(response.headers.get, sys.modules["socket"].timeout, refusals.connection_error):
            response.close()
            self.close()
            raise error
        if response.status == module.SWITCHING_PROTOCOLS:
            call.guard_socket(sock)
        if response.chunked and response.fp is not None and (units := call.stream_units(response.headers.get)):
            response.fp = io.BufferedReader(_UnitChunks(response, units), _BUFFER_SIZE)
        return response


def patch_urllib(module: Any) -> None:
    """urllib wraps only the errors of sending, but the sidecar reports a failed connection in its response."""
    real_open = module.AbstractHTTPHandler.do_open

    @replaces(module.AbstractHTTPHandler, "do_open")
    def do_open(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return real_open(self, *args, **kwargs)
        except ConnectionRefusedError as error:
            raise module.URLError(error) from error
