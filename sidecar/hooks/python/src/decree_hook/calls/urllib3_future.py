"""Covers urllib3-future, and so niquests. Installing that also puts it under requests, with the name `urllib3`.

Its blocking pools route a command's requests from generator 8 on, and get streams whole. Its asynchronous pools cannot
order their results, so a request that they would have to route is refused.
"""

from __future__ import annotations

from functools import partial

from ..context import marked_command
from ..direct import HttpClientScope
from ..patching import replaces
from ..refusals import guarding_routes
from .settings import as_text
from .urllib3_pools import (
    describe,
    forget_proxy,
    is_urllib3_future,
    limits_of,
    needs_own_connection,
    sending,
    skip_for_sidecar,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from . import Call

# The options of `_make_request` that `urlopen` has too, and that apply to the sidecar's connection.
_FORWARDED = ("body", "chunked", "decode_content", "extension", "on_upload_body", "preload_content")


def _is_older_command() -> bool:
    """Such a command's requests stay as they are, and are only reported."""
    return marked_command() is not None and guarding_routes() is None


def _describe(module: Any, pool: Any, method: str, url: str, headers: Any, is_routable: bool) -> Call:
    call = describe(module, pool, method, url, headers, is_routable)
    call.accepts_stream = False
    call.check(partial(module.NewConnectionError, pool))
    call.report_if_direct()
    return call


def _prepare(module: Any, pool: Any, call: Call, options: dict[str, Any], has_own_connection: bool) -> None:
    """Changes the keyword arguments of `_make_request`."""
    changes = call.header_changes(has_own_connection, limits_of(pool, options))
    headers = module.HTTPHeaderDict()
    for name, value in (options.get("headers") or {}).items():
        if as_text(name).lower() not in changes:
            headers.add(as_text(name), as_text(value))
    headers.update({name: value for name, value in changes.items() if value is not None})
    options["headers"] = headers
    if call.is_delegated:
        options["timeout"] = module.Timeout(connect=None, read=None)


def _failure(module: Any, pool: Any, call: Call, url: str, response: Any) -> Exception | None:
    timeout_error = partial(module.ReadTimeoutError, pool, url)
    return call.failure(response.headers.get, timeout_error, partial(module.NewConnectionError, pool))


def patch_pools(module: Any) -> None:
    if not is_urllib3_future(module):
        return
    cls = module.HTTPConnectionPool
    real_urlopen, real_make_request = cls.urlopen, cls._make_request

    @replaces(cls, "urlopen")
    def urlopen(self: Any, method: str, url: str, body: Any = None, headers: Any = None, *args: Any, **kw: Any) -> Any:
        is_older = _is_older_command()
        is_websocket = "WebSocket" in type(kw.get("extension")).__name__
        call = _describe(module, self, method, url, headers, not is_older and not is_websocket)
        if call.is_delegated:
            kw.pop("pool_timeout", None)
        token = sending.set(None if is_older else call)
        try:
            with HttpClientScope():
                return real_urlopen(self, method, url, body, headers, *args, **kw)
        finally:
            sending.reset(token)

    def send_to_sidecar(call: Call, method: str, options: dict[str, Any]) -> Any:
        """Uses a pool for this request alone. The application's pool still handles retries and redirects."""
        pool = cls(call.url.host, call.url.port, timeout=options["timeout"], background_watch_delay=None)
        pool._make_request = partial(real_make_request, pool)
        options["headers"]["connection"] = "close"
        forwarded = {name: options[name] for name in ("headers", *_FORWARDED) if name in options}
        return real_urlopen(pool, method, call.url.target, retries=False, redirect=False, **forwarded)

    @replaces(cls, "_make_request")
    def make_request(self: Any, conn: Any, method: str, url: str, **options: Any) -> Any:
        call = sending.get()
        if call is None or not (call.is_marked or call.needs_own_connection):
            return real_make_request(self, conn, method, url, **options)
        has_own_connection = needs_own_connection(self, call)
        _prepare(module, self, call, options, has_own_connection)
        if not has_own_connection:
            response = real_make_request(self, conn, method, url, **options)
        else:
            response = send_to_sidecar(call, method, options)
            response.retries = options.get("retries")
        if call.is_delegated and (error := _failure(module, self, call, url, response)):
            response.close()
            forget_proxy(conn)
            raise error
        return response

    skip_for_sidecar(module.HTTPSConnectionPool, "_prepare_proxy")


def patch_async_pools(module: Any) -> None:
    cls = module.AsyncHTTPConnectionPool
    real_urlopen, real_make_request = cls.urlopen, cls._make_request

    @replaces(cls, "urlopen")
    async def urlopen(
        self: Any, method: str, url: str, body: Any = None, headers: Any = None, *args: Any, **kw: Any
    ) -> Any:
        call = _describe(module, self, method, url, headers, is_routable=False)
        outer = sending.get()
        sending.set(None if _is_older_command() else call)
        try:
            with HttpClientScope():
                return await real_urlopen(self, method, url, body, headers, *args, **kw)
        finally:
            sending.set(outer)

    @replaces(cls, "_make_request")
    async def make_request(self: Any, conn: Any, method: str, url: str, **options: Any) -> Any:
        call = sending.get()
        if call is None or not call.is_marked or self.proxy is not None:
            return await real_make_request(self, conn, method, url, **options)
        _prepare(module, self, call, options, has_own_connection=False)
        response = await real_make_request(self, conn, method, url, **options)
        if call.is_delegated and (error := _failure(module, self, call, url, response)):
            await response.close()
            raise error
        return response
