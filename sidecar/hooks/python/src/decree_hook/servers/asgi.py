"""Hooks the ASGI servers: uvicorn, Hypercorn, Daphne and gunicorn's own worker."""

from __future__ import annotations

from ..clock import keep_real_time
from ..context import Request, Scope, current
from ..patching import replaces
from . import HEADER, ROUTES_HEADER, Blocked, Reply, begin, end, leave
from .asgi_workarounds import keep_connection_after_failure, lift_queue_limit
from .holding import hold_task

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any

    Application = Callable[..., Awaitable[Any]]

_HEADER = HEADER.encode()
_ROUTES_HEADER = ROUTES_HEADER.encode()
_HEADERS = (_HEADER, _ROUTES_HEADER)


def _begin(connection: dict[str, Any]) -> Request | Reply | Blocked:
    headers = connection["headers"]
    for name, _ in headers:
        if name in _HEADERS:
            break
    else:
        return Request()
    values = [value.decode("latin-1") for name, value in headers if name == _HEADER]
    routes = [value.decode("latin-1") for name, value in headers if name == _ROUTES_HEADER]
    others = [header for header in headers if header[0] not in _HEADERS]
    if isinstance(headers, list):
        headers[:] = others  # The server keeps its own reference to the list.
    else:
        connection["headers"] = others
    path = (connection.get("raw_path") or b"").decode("latin-1") or connection["path"]
    return begin(values, connection.get("method", ""), path, routes)


def _watch_response(request: Request, send: Application) -> Application:
    """Frameworks run background tasks in the handler, after the last part of the body."""

    async def watched(message: dict[str, Any]) -> Any:
        if message.get("type") == "http.response.body" and not message.get("more_body"):
            request.responded = True
        return await send(message)

    return watched


async def _reply(reply: Reply, connection: dict[str, Any], receive: Any, send: Any) -> None:
    # Closing a connection with unread data resets it, and the client could lose the response.
    message = await receive()
    while message.get("more_body"):
        message = await receive()
    if message["type"].endswith(".disconnect"):
        return
    response = "http.response"
    if connection["type"] == "websocket":
        response = "websocket.http.response"
        if response not in (connection.get("extensions") or ()):
            await send({"type": "websocket.close"})  # This server can only reject a handshake with 403.
            return
    headers = [(name.encode(), value.encode()) for name, value in reply.headers]
    await send({"type": f"{response}.start", "status": reply.status, "headers": headers})
    await send({"type": f"{response}.body", "body": b""})


async def _serve(application: Application, connection: dict[str, Any], receive: Any, send: Any, *extra: Any) -> Any:
    if connection["type"] not in ("http", "websocket"):
        return await application(connection, receive, send, *extra)
    request = _begin(connection)
    if isinstance(request, Blocked):
        request = await hold_task(request)
    if isinstance(request, Reply):
        return await _reply(request, connection, receive, send)
    if request.may_overlap:
        send = _watch_response(request, send)
    # A read needs a scope too: its task can inherit the context of the previous request on the connection.
    token = current.set(Scope(request))
    try:
        return await application(connection, receive, send, *extra)
    finally:
        end(request, token)


def _wrap(application: Application) -> Application:
    async def hooked(scope: dict[str, Any], receive: Any, send: Any) -> Any:
        return await _serve(application, scope, receive, send)

    return hooked


def _wrap_after(cls: Any, method: str, attribute: str, wrap: Callable[[Application], Application] = _wrap) -> None:
    """Wraps the application that `method` stores in `attribute`."""
    original = getattr(cls, method)

    @replaces(cls, method)
    def load(self: Any, *args: Any, **kwargs: Any) -> None:
        original(self, *args, **kwargs)
        setattr(self, attribute, wrap(getattr(self, attribute)))


def patch_uvicorn(module: Any) -> None:
    _wrap_after(module.Config, "load", "loaded_app", lambda loaded: _wrap(keep_connection_after_failure(loaded)))


def patch_daphne(module: Any) -> None:
    keep_real_time(module)
    _wrap_after(module.Server, "__init__", "application")
    original = module.Server.handle_reply

    # Twisted starts the connection's idle timer here. Set from an old log time, it would be overdue at once.
    @replaces(module.Server, "handle_reply")
    async def handle_reply(self: Any, *args: Any, **kwargs: Any) -> Any:
        token = current.set(None)
        try:
            return await original(self, *args, **kwargs)
        finally:
            leave(token)


def patch_gunicorn(module: Any) -> None:
    keep_real_time(module)
    _wrap_after(module.ASGIProtocol, "__init__", "app")


def patch_hypercorn(module: Any) -> None:
    def patch(cls: Any) -> None:
        original = cls.__call__

        @replaces(cls, "__call__")
        async def call(self: Any, *args: Any) -> Any:
            return await _serve(lift_queue_limit(original.__get__(self)), *args)

    patch(module.ASGIWrapper)
    patch(module.WSGIWrapper)
