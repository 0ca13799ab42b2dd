"""Marks each call to an upstream with the command that makes it, so that the sidecar records only commands' calls.

The header is added just before a request is sent, so a redirect cannot carry it to another server.
A version of a library that lacks what is patched here keeps working, without marks.
"""

from __future__ import annotations

import _socket

from .context import command_scope
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

HEADER = b"decree-command"
_PREFIX = b"/v1/upstreams/"
_LOOPBACK = ("127.0.0.1", "localhost", "::1")


def _mark() -> bytes:
    scope = command_scope()
    return b"none" if scope is None else b"%d" % scope.request.position


def _is_unix(connection: Any) -> bool:
    return getattr(connection, "family", None) == _socket.AF_UNIX


def patch_http_client(module: Any) -> None:
    """Covers urllib, urllib3 and requests."""
    real_send = module.HTTPConnection._send_output

    def reaches_sidecar(connection: Any) -> bool:
        if connection.default_port == module.HTTPS_PORT:
            return False
        if (connection._tunnel_host or connection.host).lower() in _LOOPBACK:
            return True
        # A subclass may connect to a Unix socket, whatever its host. Sending would connect next anyway.
        if connection.sock is None and connection.auto_open:
            connection.connect()
        return _is_unix(connection.sock)

    @replaces(module.HTTPConnection, "_send_output")
    def send_output(self: Any, *args: Any, **kwargs: Any) -> Any:
        lines = self._buffer
        if lines and lines[0].partition(b" ")[2].startswith(_PREFIX):
            self._buffer = []  # A failure to connect must not leave these lines for the next request.
            if reaches_sidecar(self):
                lines = [line for line in lines if line.partition(b":")[0].lower() != HEADER]
                lines.append(HEADER + b": " + _mark())
            self._buffer = lines
        return real_send(self, *args, **kwargs)


def patch_httpcore(module: Any) -> None:
    """Covers httpx and httpx2, and so the clients of OpenAI and Anthropic."""
    if not hasattr(getattr(module, "ConnectionPool", None), "handle_request"):
        return
    real_handle = module.ConnectionPool.handle_request

    def mark(pool: Any, request: Any) -> None:
        url = request.url
        is_local = url.host.decode("latin-1").lower() in _LOOPBACK or getattr(pool, "_uds", None)
        if is_local and url.scheme == b"http" and url.target.startswith(_PREFIX):
            request.headers = [*(pair for pair in request.headers if pair[0].lower() != HEADER), (HEADER, _mark())]

    @replaces(module.ConnectionPool, "handle_request")
    def handle_request(self: Any, request: Any) -> Any:
        mark(self, request)
        return real_handle(self, request)

    real_handle_async = module.AsyncConnectionPool.handle_async_request

    @replaces(module.AsyncConnectionPool, "handle_async_request")
    async def handle_async_request(self: Any, request: Any) -> Any:
        mark(self, request)
        return await real_handle_async(self, request)


def patch_aiohttp_request(module: Any) -> None:
    real_send: Any = getattr(module.ClientRequest, "send", None)
    if real_send is None:
        return

    @replaces(module.ClientRequest, "send")
    async def send(self: Any, conn: Any) -> Any:
        url, transport = self.url, conn.transport
        is_upstream = url.scheme == "http" and url.raw_path.startswith(_PREFIX.decode())
        if is_upstream and (url.host in _LOOPBACK or (transport and _is_unix(transport.get_extra_info("socket")))):
            self.headers[HEADER.decode()] = _mark().decode()
        return await real_send(self, conn)
