"""Covers aiohttp's client."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from copy import copy
from functools import cache, partial

from .. import connections, refusals
from ..context import marked_command, run_in
from ..direct import HttpClientScope
from ..patching import replaces
from ..results import call_in_order, current_sequencer
from ..routes import Url
from . import MAX_RECORDED_BYTES, Call, is_unix, may_be_recorded, streams
from .settings import Limits, Proxy, proxy_authorization

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

_SWITCHING_PROTOCOLS = 101

# The limit for the whole of the current request, if the hook has turned off aiohttp's timer for it.
_total: ContextVar[float | None] = ContextVar("decree_total", default=None)


class _NoFlowControl:
    """The protocol of a reader that is fed only on demand."""

    connected = True
    _reading_paused = False

    def pause_reading(self, *args: object, **options: object) -> None:
        pass

    resume_reading = pause_reading


@cache
def _unit_reader() -> Any:
    base: Any = sys.modules["aiohttp.streams"].StreamReader

    class StreamReader(base):  # type: ignore[misc]
        """Every way of reading calls `_wait` when the buffer is empty, and that adds exactly one unit."""

        def __init__(self, source: Any, units: streams.Units) -> None:
            super().__init__(_NoFlowControl(), source._low_water, loop=source._loop)
            self._source = source
            self._units = units
            self.begin_http_chunk_receiving()

        async def _receive(self) -> None:
            source = self._source
            try:
                # The public methods raise a broken stream's error even if data has arrived before it.
                data = source._read_nowait_chunk(-1) if source._buffer else await source.readany()
            except Exception as error:
                if not source._buffer:
                    self._units.end(error)
                return
            if data:
                self._units.feed(data)
            else:
                self._units.end()

        async def _wait(self, func_name: str) -> None:
            unit = await self._units.read_in_order(self._receive)
            if unit:
                self.feed_data(unit)
                self.end_http_chunk_receiving()
            else:
                self.feed_eof()

        async def wait_eof(self) -> None:
            while not self.is_eof():
                await self._wait("wait_eof")

        def set_exception(self, *error: Any) -> None:
            """Closing the response ends a read that is waiting."""
            super().set_exception(*error)
            self._source.set_exception(*error)

    return StreamReader


def _receive_without_reads(response: Any, source: Any) -> None:
    """Lets the whole stream arrive, and releases its connection if it breaks, as aiohttp does if it ends.

    A stream's reads wait for earlier calls, which may in turn wait for its connection. The sidecar limits its size.
    """

    def on_end(ended: Any) -> None:
        if ended.exception() is not None:
            response._release_connection()

    for limit in ("_low_water", "_high_water", "_low_water_chunks", "_high_water_chunks"):
        if hasattr(source, limit):
            setattr(source, limit, sys.maxsize)
    if source.exception() is not None:
        response._release_connection()
    elif not source.is_eof():
        source._eof_waiter = source._loop.create_future()
        source._eof_waiter.add_done_callback(on_end)
        source._protocol.resume_reading()


def _describe(
    method: str, url: Any, header_names: Iterable[str], uses_unix_socket: bool, proxy: Proxy | None = None
) -> Call:
    destination = Url(url.scheme, url.raw_host or "", url.port, url.raw_path_qs)
    return Call(method.upper(), destination, header_names, lambda: uses_unix_socket, proxy)


def _proxy(request: Any) -> Proxy | None:
    url = request.proxy
    if url is None:
        return None
    credentials = request.proxy_auth or sys.modules["aiohttp.helpers"].BasicAuth.from_url(url)
    authorization = credentials.encode() if credentials else proxy_authorization((request.proxy_headers or {}).items())
    return Proxy(url.scheme, url.raw_host, url.port, authorization)


def _connection_error(key: Any, message: str) -> Any:
    """`key` is the `connection_key` of the application's request."""
    return sys.modules["aiohttp.client_exceptions"].ClientConnectorError(key, refusals.connection_error(message))


def _timeout_error(message: str) -> Any:
    errors = sys.modules["aiohttp.client_exceptions"]
    return getattr(errors, "SocketTimeoutError", errors.ServerTimeoutError)(message)


def _sidecar_url(request: Any, call: Call) -> Any:
    return type(request.url)(call.url.origin + call.url.target, encoded=True)


def _for_sidecar(request: Any, call: Call) -> Any:
    """Returns a copy of the request, so that the application and its middleware keep the original."""
    own = copy(request)
    own.url = _sidecar_url(request, call)
    own.proxy = own.proxy_auth = own.proxy_headers = None
    return own


def _change_headers(headers: Any, changes: dict[str, str | None]) -> None:
    for name, value in changes.items():
        if value is None:
            headers.popall(name, None)
        else:
            headers[name] = value


def patch_session(module: Any) -> None:
    """A call takes its place in the order before it waits for a connection."""
    if not all(hasattr(module.ClientSession, name) for name in ("_request", "_build_url")):
        return
    real_request = module.ClientSession._request

    def describe(session: Any, method: str, target: object, headers: Any) -> Call | None:
        names = [*session.headers, *(headers if hasattr(headers, "keys") else ())]
        try:
            url = session._build_url(target)
            return _describe(method, url, names, isinstance(session.connector, module.UnixConnector))
        except ValueError:
            return None  # The real method reports it.

    def remove_total(session: Any, options: dict[str, Any]) -> Any:
        """Returns the limit that it has removed from the request's `options`."""
        timeout = options.get("timeout", module.sentinel)
        if timeout is module.sentinel:
            timeout = session.timeout
        if not isinstance(timeout, module.ClientTimeout):
            timeout = module.ClientTimeout(total=timeout)
        others = {name: getattr(timeout, name) for name in ("connect", "sock_connect", "sock_read")}
        options["timeout"] = module.ClientTimeout(total=None, **others)
        return timeout.total

    async def fetch(call: Any, loop: Any) -> Any:
        response = await call
        content = response.content
        if not content.is_eof() and may_be_recorded(response.headers.get("content-length", "")):
            try:
                body = await content.read()
            except BaseException:
                response.close()
                raise
            # `response.read` would leave nothing for a caller that iterates over the content.
            response.content = type(content)(content._protocol, max(len(body), MAX_RECORDED_BYTES), loop=loop)
            response.content.feed_data(body)
            response.content.feed_eof()
        return response

    @replaces(module.ClientSession, "_request")
    async def request(self: Any, method: str, str_or_url: object, **options: Any) -> Any:
        call = None if marked_command() is None else describe(self, method, str_or_url, options.get("headers"))
        sequencer = current_sequencer() if call is not None and call.is_upstream else None
        outer = _total.get()
        _total.set(remove_total(self, options) if call is not None and call.is_delegated else None)
        try:
            sending = real_request(self, method, str_or_url, **options)
            return await (sending if sequencer is None else call_in_order(sequencer, fetch(sending, sequencer.loop)))
        finally:
            _total.set(outer)


def patch_connector(module: Any) -> None:
    if not hasattr(module.ClientRequest, "send"):
        return
    real_connect = module.BaseConnector.connect

    def create_sidecar_connector(connector: Any) -> Any:
        """It has the limits of `connector`. It keeps no idle connection, so nothing has to close it."""
        resolver = sys.modules["aiohttp.resolver"].ThreadedResolver()
        limits = {"limit": connector.limit, "limit_per_host": connector.limit_per_host}
        return module.TCPConnector(force_close=True, resolver=resolver, **limits)

    @replaces(module.BaseConnector, "connect")
    async def connect(self: Any, req: Any, traces: Any, timeout: Any) -> Any:
        uses_unix_socket = isinstance(self, module.UnixConnector)
        call = _describe(req.method, req.url, req.headers, uses_unix_socket, _proxy(req))
        call.check(partial(_connection_error, req.connection_key))
        req._decree_call = call, Limits(timeout.sock_read, _total.get() or timeout.total)
        if call.is_delegated:
            timeout = type(timeout)(total=None)
        if call.needs_own_connection:
            if "_decree_connector" not in vars(self):
                self._decree_connector = run_in(None, create_sidecar_connector, self)
            self, req = self._decree_connector, _for_sidecar(req, call)
        elif not uses_unix_socket:
            call.report_if_direct()
        with HttpClientScope():
            return await real_connect(self, req, traces, timeout)


def patch_messages(module: Any) -> None:
    real_send: Any = getattr(module.ClientRequest, "send", None)
    if real_send is None:
        return
    real_start = module.ClientResponse.start

    async def send_to_sidecar(request: Any, conn: Any, call: Call, limits: Limits) -> Any:
        url, proxy, headers = request.url, request.proxy, request.headers
        request.url, request.proxy, request.headers = _sidecar_url(request, call), None, headers.copy()
        _change_headers(request.headers, call.header_changes(True, limits))
        try:
            response = await real_send(request, conn)
        finally:
            request.url, request.proxy, request.headers = url, proxy, headers
        response._request_info = request.request_info
        return response

    @replaces(module.ClientRequest, "send")
    async def send(self: Any, conn: Any) -> Any:
        call, limits = vars(self).pop("_decree_call", (None, Limits(None)))
        has_own_connection = call is not None and call.needs_own_connection
        if call is None or not has_own_connection:
            uses_unix_socket = is_unix(conn.transport and connections.socket_of(conn.transport))
            call = _describe(self.method, self.url, self.headers, uses_unix_socket)
        if call.is_delegated:
            conn.protocol._read_timeout = None
        elif _total.get() and not limits.read:
            conn.protocol._read_timeout = _total.get()  # An upstream has redirected to an address that stays direct.
        if has_own_connection:
            response = await send_to_sidecar(self, conn, call, limits)
        else:
            # A connector that replaces `connect` has not led a routed call to the sidecar.
            if not call.is_routed:
                _change_headers(self.headers, call.header_changes(False, limits))
            elif call.is_delegated:
                call.refuse(partial(_connection_error, self.connection_key))
            response = await real_send(self, conn)
        response._decree_sent = call, self.connection_key
        return response

    @replaces(module.ClientResponse, "start")
    async def start(self: Any, connection: Any) -> Any:
        call, key = vars(self).pop("_decree_sent", (None, None))
        transport = connection.transport
        result = await real_start(self, connection)
        if call is None:
            return result
        if error := call.failure(self.headers.get, _timeout_error, partial(_connection_error, key)):
            raise error
        if self.status == _SWITCHING_PROTOCOLS:
            call.guard_socket(connections.socket_of(transport))
        units = call.stream_units(self.headers.get)
        # An empty body has a reader of another class.
        if units is not None and type(self.content) is sys.modules["aiohttp.streams"].StreamReader:
            source, self.content = self.content, _unit_reader()(self.content, units)
            run_in(None, _receive_without_reads, self, source)
        return result
