"""Marks each call to an upstream with the command that makes it, so that the sidecar records only commands' calls.

Barriers and a command's reads of its own class get the mark too, so that they do not wait for the caller's own handler.
The header is added just before a request is sent, so a redirect cannot carry it to another server.
A version of a library that lacks what is patched here keeps working, without marks.

From generator 4 on, an asynchronous call also returns in the order of submission. Its body is read first, so that the
caller does not wait for the network again.
"""

from __future__ import annotations

import _socket

from .addresses import LOOPBACK, is_own_class
from .context import command_scope
from .patching import replaces
from .results import call_in_order, current_sequencer, note_upstream_call

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

HEADER = b"decree-command"
_PREFIX = b"/v1/upstreams/"
_BARRIER_PATH = b"/v1/barrier"
_READ_HEADER = b"decree-read"
_MAX_RECORDED_BYTES = 4 << 20


def _needs_mark(target: bytes, header_names: Iterable[bytes]) -> bool:
    if target.startswith(_PREFIX) or target.partition(b"?")[0] == _BARRIER_PATH:
        return True
    return any(name.lower() == _READ_HEADER for name in header_names)


def _command_calls_own_class(host: str | None, port: int | None) -> bool:
    scope = command_scope()
    if scope is None or scope.request.is_load or not scope.request.capabilities.handlers:
        return False
    return is_own_class(host, port)


def _mark(target: bytes) -> bytes:
    if target.startswith(_PREFIX):
        note_upstream_call()
    scope = command_scope()
    return b"none" if scope is None or scope.request.is_load else b"%d" % scope.request.position


def _may_be_recorded(content_length: str | bytes) -> bool:
    """A recorded response has a known length. A stream from an upstream without `record` must not be buffered."""
    return content_length.isdigit() and 0 < int(content_length) <= _MAX_RECORDED_BYTES


def _is_unix(connection: Any) -> bool:
    return getattr(connection, "family", None) == _socket.AF_UNIX


def patch_http_client(module: Any) -> None:
    """Covers urllib, urllib3 and requests."""
    real_send = module.HTTPConnection._send_output

    def reaches_sidecar(connection: Any) -> bool:
        if (connection._tunnel_host or connection.host).lower() in LOOPBACK:
            return True
        # A subclass may connect to a Unix socket, whatever its host. Sending would connect next anyway.
        if connection.sock is None and connection.auto_open:
            connection.connect()
        return _is_unix(connection.sock)

    def needs_mark(connection: Any, target: bytes, lines: list[bytes]) -> bool:
        if connection.default_port == module.HTTPS_PORT:
            return False
        if connection._tunnel_host is None and _command_calls_own_class(connection.host, connection.port):
            return True
        return _needs_mark(target, (line.partition(b":")[0] for line in lines)) and reaches_sidecar(connection)

    @replaces(module.HTTPConnection, "_send_output")
    def send_output(self: Any, *args: Any, **kwargs: Any) -> Any:
        lines = self._buffer
        target = lines[0].partition(b" ")[2].partition(b" ")[0] if lines else b""
        # Any other target is for a forward proxy.
        if target.startswith(b"/"):
            self._buffer = []  # A failure to connect must not leave these lines for the next request.
            if needs_mark(self, target, lines):
                lines = [line for line in lines if line.partition(b":")[0].lower() != HEADER]
                lines.append(HEADER + b": " + _mark(target))
            self._buffer = lines
        return real_send(self, *args, **kwargs)


def patch_httpcore(module: Any) -> None:
    """Covers httpx and httpx2, and so the clients of OpenAI and Anthropic."""
    if not hasattr(getattr(module, "ConnectionPool", None), "handle_request"):
        return
    real_handle = module.ConnectionPool.handle_request

    def mark(pool: Any, request: Any) -> bool:
        """Returns whether the request is for an upstream."""
        url = request.url
        host = url.host.decode("latin-1").lower()
        is_local = host in LOOPBACK or getattr(pool, "_uds", None)
        is_for_sidecar = is_local and _needs_mark(url.target, (name for name, _ in request.headers))
        if url.scheme == b"http" and (is_for_sidecar or _command_calls_own_class(host, url.port)):
            others = [pair for pair in request.headers if pair[0].lower() != HEADER]
            request.headers = [*others, (HEADER, _mark(url.target))]
            return bool(url.target.startswith(_PREFIX))
        return False

    @replaces(module.ConnectionPool, "handle_request")
    def handle_request(self: Any, request: Any) -> Any:
        mark(self, request)
        return real_handle(self, request)

    real_handle_async = module.AsyncConnectionPool.handle_async_request

    async def fetch(pool: Any, request: Any) -> Any:
        response = await real_handle_async(pool, request)
        if not any(name.lower() == b"content-length" and _may_be_recorded(value) for name, value in response.headers):
            return response
        try:
            body = await response.aread()
        finally:
            await response.aclose()
        return module.Response(response.status, headers=response.headers, content=body, extensions=response.extensions)

    @replaces(module.AsyncConnectionPool, "handle_async_request")
    async def handle_async_request(self: Any, request: Any) -> Any:
        sequencer = current_sequencer() if mark(self, request) else None
        if sequencer is None:
            return await real_handle_async(self, request)
        return await call_in_order(sequencer, fetch(self, request))


def patch_aiohttp_session(module: Any) -> None:
    """A call takes its place in the order before it waits for a connection."""
    if not all(hasattr(module.ClientSession, name) for name in ("_request", "_build_url")):
        return
    real_request = module.ClientSession._request

    def is_upstream(session: Any, target: object) -> bool:
        try:
            url = session._build_url(target)
        except ValueError:
            return False  # The real method reports it.
        is_local = url.host in LOOPBACK or isinstance(session.connector, module.UnixConnector)
        return bool(is_local and url.scheme == "http" and url.raw_path.startswith(_PREFIX.decode()))

    async def fetch(call: Any, loop: Any) -> Any:
        response = await call
        content = response.content
        if not content.is_eof() and _may_be_recorded(response.headers.get("content-length", "")):
            try:
                body = await content.read()
            except BaseException:
                response.close()
                raise
            # `response.read` would leave nothing for a caller that iterates over the content.
            response.content = type(content)(content._protocol, max(len(body), _MAX_RECORDED_BYTES), loop=loop)
            response.content.feed_data(body)
            response.content.feed_eof()
        return response

    @replaces(module.ClientSession, "_request")
    async def request(self: Any, method: str, str_or_url: object, **options: Any) -> Any:
        sequencer = current_sequencer()
        if sequencer is None or not is_upstream(self, str_or_url):
            return await real_request(self, method, str_or_url, **options)
        return await call_in_order(sequencer, fetch(real_request(self, method, str_or_url, **options), sequencer.loop))


def patch_aiohttp_request(module: Any) -> None:
    real_send: Any = getattr(module.ClientRequest, "send", None)
    if real_send is None:
        return

    @replaces(module.ClientRequest, "send")
    async def send(self: Any, conn: Any) -> Any:
        url, transport = self.url, conn.transport
        target = url.raw_path.encode(errors="replace")
        names = (name.encode(errors="replace") for name in self.headers)
        is_for_sidecar = _needs_mark(target, names) and (
            url.host in LOOPBACK or (transport and _is_unix(transport.get_extra_info("socket")))
        )
        if url.scheme == "http" and (is_for_sidecar or _command_calls_own_class(url.host, url.port)):
            self.headers[HEADER.decode()] = _mark(target).decode()
        return await real_send(self, conn)
