"""Covers httpx and httpx2, and so the clients of OpenAI and Anthropic."""

from __future__ import annotations

import sys
from functools import partial

from ..context import run_in
from ..direct import HttpClientScope
from ..patching import replaces
from ..results import call_in_order, current_sequencer
from ..routes import Url
from . import Call, may_be_recorded, streams
from .settings import Limits, Proxy, as_text, proxy_authorization

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from typing import Any

# An event loop has only weak references to its tasks.
_receivers: set[object] = set()
_SWITCHING_PROTOCOLS = 101


class _Body:
    """A streamed body for a blocking client."""

    def __init__(self, source: Any, units: streams.Units) -> None:
        self._source = source
        self._units = units

    def __iter__(self) -> Iterator[bytes]:
        return iter(partial(self._units.read, iter(self._source)), b"")

    def close(self) -> None:
        self._source.close()


class _AsyncBody:
    """A streamed body whose reads are not ordered, as under Trio."""

    def __init__(self, source: Any, units: streams.Units) -> None:
        self._source = source
        self._pieces = source.__aiter__()
        self._units = units

    async def _pull(self) -> bool:
        """Returns whether more may follow."""
        try:
            self._units.feed(await self._pieces.__anext__())
            return True
        except StopAsyncIteration:
            self._units.end()
        except Exception as error:
            self._units.end(error)
        return False

    async def _receive(self) -> None:
        await self._pull()

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        unit = await self._units.read_in_order(self._receive)
        if not unit:
            raise StopAsyncIteration
        return unit

    async def aclose(self) -> None:
        await self._source.aclose()


class _OrderedBody(_AsyncBody):
    """A streamed body that a task outside the command receives.

    Its reads wait for earlier calls, which may in turn wait for its connection. So the connection must return to the
    pool without those reads. The sidecar limits the size of a stream, and thereby this buffer.
    """

    def __init__(self, source: Any, units: streams.Units, loop: Any, closed_error: Exception) -> None:
        super().__init__(source, units)
        self._loop = loop
        self._closed_error = closed_error
        self._arrived = sys.modules["asyncio"].Event()
        self._is_receiving = True
        self._task = run_in(None, loop.create_task, self._receive_all())
        _receivers.add(self._task)
        self._task.add_done_callback(_receivers.discard)

    async def _receive_all(self) -> None:
        try:
            while await self._pull():
                self._arrived.set()
        finally:
            self._is_receiving = False
            self._units.end(self._closed_error)
            self._arrived.set()
            await self._source.aclose()

    async def _receive(self) -> None:
        self._arrived.clear()
        await self._arrived.wait()

    def _stop(self) -> None:
        if self._is_receiving:
            self._is_receiving = False
            self._task.cancel()

    async def aclose(self) -> None:
        """Does not wait, because the number of steps that closing takes depends on how much has arrived."""
        if not self._loop.is_closed():
            # A task that is cancelled before its first step would not close the source.
            run_in(None, self._loop.call_soon, self._stop)


def _sidecar_pool(pool: Any, cls: Any) -> Any:
    """Returns a pool with the limit of `pool`, but without its proxy and its other settings.

    It keeps no idle connection, so nothing has to close it.
    """
    if "_decree_pool" not in vars(pool):
        vars(pool).setdefault("_decree_pool", cls(max_connections=pool._max_connections, max_keepalive_connections=0))
    return pool._decree_pool


def _proxy(pool: Any) -> Proxy | None:
    """httpx uses a subclass of the pool for a proxy, and httpcore also has an option."""
    option = getattr(pool, "_proxy", None)
    url = getattr(pool, "_proxy_url", None) if option is None else option.url
    if url is None:
        return None
    headers = getattr(pool, "_proxy_headers", ()) if option is None else option.headers
    return Proxy(as_text(url.scheme), as_text(url.host), url.port, proxy_authorization(headers))


def _prepare(module: Any, cls: Any, pool: Any, request: Any) -> tuple[Call, Any, Any]:
    """Returns the call, the pool of the class `cls` that must send it, and the request to send."""
    requested = Url(
        as_text(request.url.scheme), as_text(request.url.host), request.url.port, as_text(request.url.target)
    )
    names = [as_text(name).lower() for name, _ in request.headers]
    uses_unix_socket = bool(getattr(pool, "_uds", None))
    call = Call(request.method.decode(), requested, names, lambda: uses_unix_socket, _proxy(pool))
    call.check(module.ConnectError)
    changes = call.header_changes(call.needs_own_connection, Limits(request.extensions.get("timeout", {}).get("read")))
    headers = [pair for name, pair in zip(names, request.headers) if name not in changes]
    headers += [(name.encode(), value.encode()) for name, value in changes.items() if value is not None]
    if call.is_delegated:
        # The dictionary belongs to the application's request, which a redirect or a retry uses again.
        request.extensions = {**request.extensions, "timeout": {}}
    if not call.needs_own_connection:
        request.headers = headers
        if not uses_unix_socket:
            call.report_if_direct()
        return call, pool, request
    url = module.URL(scheme="http", host=call.url.host, port=call.url.port, target=call.url.target.encode("latin-1"))
    extensions = {name: value for name, value in request.extensions.items() if name != "target"}
    request = module.Request(request.method, url, headers=headers, content=request.stream, extensions=extensions)
    return call, _sidecar_pool(pool, cls), request


def _header(response: Any, name: str) -> str:
    wanted = name.encode()
    return next((value.decode("latin-1") for key, value in response.headers if key.lower() == wanted), "")


def _examine(module: Any, call: Call, response: Any) -> tuple[Exception | None, streams.Units | None]:
    """Returns the error that replaces the response, and the buffer for its stream, if it has them."""
    if response.status == _SWITCHING_PROTOCOLS and "network_stream" in response.extensions:
        call.guard_socket(response.extensions["network_stream"].get_extra_info("socket"))
    header = partial(_header, response)
    return call.failure(header, module.ReadTimeout, module.ConnectError), call.stream_units(header)


def patch_httpcore(module: Any) -> None:
    if not hasattr(getattr(module, "ConnectionPool", None), "handle_request"):
        return
    blocking, asynchronous = module.ConnectionPool, module.AsyncConnectionPool
    real_handle, real_handle_async = blocking.handle_request, asynchronous.handle_async_request

    @replaces(blocking, "handle_request")
    def handle_request(self: Any, request: Any) -> Any:
        call, pool, request = _prepare(module, blocking, self, request)
        with HttpClientScope():
            response = real_handle(pool, request)
        error, units = _examine(module, call, response)
        if error is not None:
            response.close()
            raise error
        if units is not None:
            response.stream = _Body(response.stream, units)
        return response

    async def send(call: Call, pool: Any, request: Any) -> tuple[Any, streams.Units | None]:
        response = await real_handle_async(pool, request)
        error, units = _examine(module, call, response)
        if error is not None:
            await response.aclose()
            raise error
        return response, units

    async def fetch(call: Call, pool: Any, request: Any, loop: Any) -> Any:
        response, units = await send(call, pool, request)
        if units is not None:
            response.stream = _OrderedBody(response.stream, units, loop, module.ReadError("The response is closed."))
            return response
        if not may_be_recorded(_header(response, "content-length")):
            return response
        try:
            body = await response.aread()
        finally:
            await response.aclose()
        return module.Response(response.status, headers=response.headers, content=body, extensions=response.extensions)

    @replaces(asynchronous, "handle_async_request")
    async def handle_async_request(self: Any, request: Any) -> Any:
        call, pool, request = _prepare(module, asynchronous, self, request)
        sequencer = current_sequencer() if call.is_upstream else None
        with HttpClientScope():
            if sequencer is not None:
                return await call_in_order(sequencer, fetch(call, pool, request, sequencer.loop))
            response, units = await send(call, pool, request)
        if units is not None:
            response.stream = _AsyncBody(response.stream, units)
        return response
