"""Hooks `http.server`, on which wsgiref, Django's development server and Werkzeug are built.

Subclasses replace every step of handling a request except parsing it, so the scope starts there.
"""

from __future__ import annotations

import sys

from ..context import Scope, current, note_failure
from ..patching import replaces
from . import DRAIN_SIZE, HEADER, ROUTES_HEADER, Blocked, Reply, begin, finish
from .holding import hold_thread

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, BinaryIO


def _end(handler: Any) -> None:
    request = getattr(handler, "_decree_request", None)
    if request is not None:
        handler._decree_request = None
        finish(request)
        current.set(None)


def _end_after(cls: Any, name: str, handler_attribute: str | None = None) -> None:
    original = getattr(cls, name)

    @replaces(cls, name)
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return original(self, *args, **kwargs)
        finally:
            _end(getattr(self, handler_attribute, None) if handler_attribute else self)


def _note_failure_in(cls: Any, name: str) -> None:
    """Patches a method that the server calls while it handles the application's exception."""
    original = getattr(cls, name)

    @replaces(cls, name)
    def method(*args: Any, **kwargs: Any) -> Any:
        if sys.exc_info()[1] is not None:
            note_failure()
        return original(*args, **kwargs)


def _skip(stream: BinaryIO, size: int) -> None:
    while size > 0 and (data := stream.read(min(size, DRAIN_SIZE))):
        size -= len(data)


def _drain(stream: BinaryIO, headers: Any) -> None:
    """Closing a connection with unread data resets it, and the client could lose the response."""
    if "chunked" not in str(headers.get("transfer-encoding", "")).lower():
        _skip(stream, int(str(headers.get("content-length", 0))))
        return
    while (size := int(stream.readline(DRAIN_SIZE).partition(b";")[0], 16)) > 0:
        _skip(stream, size + len(b"\r\n"))
    while stream.readline(DRAIN_SIZE).strip():
        pass  # A trailer.


def _reply(handler: Any, reply: Reply) -> None:
    try:
        _drain(handler.rfile, handler.headers)
    except ValueError:
        pass  # The body is malformed or incomplete, so its end is unknown.
    handler.send_response_only(reply.status, reply.reason)
    for name, value in reply.headers:
        handler.send_header(name, value)
    handler.send_header("Connection", "close")
    handler.end_headers()


def patch_http_server(module: Any) -> None:
    cls = module.BaseHTTPRequestHandler
    real_parse, real_flush = cls.parse_request, cls.flush_headers

    @replaces(cls, "parse_request")
    def parse_request(self: Any) -> bool:
        _end(self)
        if not real_parse(self):
            return False
        # Programs also use this class to parse text that is not a request to them.
        if not hasattr(self, "server"):
            return True
        values = self.headers.get_all(HEADER, ())
        if values:
            del self.headers[HEADER]
        routes = [str(value) for value in self.headers.get_all(ROUTES_HEADER, ())]
        if routes:
            del self.headers[ROUTES_HEADER]
        request = begin(map(str, values), self.command, self.path, routes)
        if isinstance(request, Blocked):
            request = hold_thread(request)
        if isinstance(request, Reply):
            _reply(self, request)
            return False
        self._decree_request = request
        current.set(Scope(request))
        return True

    @replaces(cls, "flush_headers")
    def flush_headers(self: Any) -> None:
        # The handler writes its body straight to the socket, so this is the last sign of its response.
        request = getattr(self, "_decree_request", None)
        if request is not None and request.is_detached() and request.capabilities.default_recording:
            request.responded = True
        real_flush(self)

    _end_after(cls, "handle_one_request")
    # The constructor serves the whole connection.
    _end_after(cls, "__init__")


def patch_wsgiref(module: Any) -> None:
    _end_after(module.BaseHandler, "run", "request_handler")
    _note_failure_in(module.BaseHandler, "log_exception")


def patch_werkzeug(module: Any) -> None:
    _note_failure_in(module.BaseWSGIServer, "log")
