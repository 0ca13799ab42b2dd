"""Hooks aiohttp's server, version 3.8 and later."""

from __future__ import annotations

from ..context import Request, Scope, current, note_failure, run_in
from ..patching import replaces
from . import HEADER, ROUTES_HEADER, Blocked, Reply, begin, end, finish, leave
from .holding import hold_task

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_HEADERS = (HEADER.encode(), ROUTES_HEADER.encode())


def _take_headers(request: Any) -> tuple[list[str], list[str]]:
    """Returns the values of `HEADER` and of `ROUTES_HEADER`."""
    message = request._message
    if HEADER not in message.headers and ROUTES_HEADER not in message.headers:
        return [], []
    headers = message.headers.copy()
    values = headers.popall(HEADER, []), headers.popall(ROUTES_HEADER, [])
    raw = tuple(header for header in message.raw_headers if header[0].lower() not in _HEADERS)
    request._headers = type(message.headers)(headers)
    request._message = message._replace(headers=request._headers, raw_headers=raw)
    for view in ("headers", "raw_headers", "message"):
        request._cache.pop(view, None)
    return values


async def _drain(request: Any) -> None:
    """Closing a connection with unread data resets it, and the client could lose the response."""
    try:
        while await request.content.readany():
            pass
    except Exception:
        pass  # The body is malformed or the client has left. Neither changes the response.


def patch_aiohttp(module: Any) -> None:
    cls = module.RequestHandler
    real_handle, real_log, real_error = cls._handle_request, cls.log_access, cls.handle_error

    async def intercept(self: Any, incoming: Any, start_time: object, handler: Any, outcome: Reply | Blocked) -> Any:
        """Holds or answers the request in place of its handler, where aiohttp reports a lost connection to it."""
        started: Request | None = None

        async def respond(_: object) -> Any:
            nonlocal started
            result = await hold_task(outcome) if isinstance(outcome, Blocked) else outcome
            if isinstance(result, Reply):
                await _drain(incoming)
                return module.Response(status=result.status, headers=result.headers)
            started = result
            current.set(Scope(started))
            return await handler(incoming)

        token = current.set(None)
        try:
            return await real_handle(self, incoming, start_time, respond)
        finally:
            if started is not None:
                finish(started)
            leave(token)

    @replaces(cls, "_handle_request")
    async def handle(self: Any, incoming: Any, start_time: object, handler: object) -> Any:
        values, routes = _take_headers(incoming)
        request = begin(values, incoming.method, incoming._message.path, routes)
        if not isinstance(request, Request):
            return await intercept(self, incoming, start_time, handler, request)
        token = current.set(Scope(request))
        try:
            return await real_handle(self, incoming, start_time, handler)
        finally:
            end(request, token)

    @replaces(cls, "handle_error")
    def handle_error(*args: Any, **kwargs: Any) -> Any:
        note_failure()
        return real_error(*args, **kwargs)

    @replaces(cls, "log_access")
    def log_access(*args: Any, **kwargs: Any) -> Any:
        return run_in(None, real_log, *args, **kwargs)
