"""Hooks `http.server`, on which wsgiref, Django's development server and Werkzeug are built.

Subclasses replace every step of handling a request except parsing it, so the scope starts there.
"""

from __future__ import annotations

from ..context import Scope, current
from ..patching import replaces
from . import HEADER, SUPPORTED_VERSIONS, begin

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def _end(handler: Any) -> None:
    request = getattr(handler, "_decree_request", None)
    if request is not None:
        handler._decree_request = None
        request.finish()
        current.set(None)


def _end_after(cls: Any, name: str, handler_attribute: str | None = None) -> None:
    original = getattr(cls, name)

    @replaces(cls, name)
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return original(self, *args, **kwargs)
        finally:
            _end(getattr(self, handler_attribute, None) if handler_attribute else self)


def patch_http_server(module: Any) -> None:
    cls = module.BaseHTTPRequestHandler
    real_parse = cls.parse_request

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
        request = begin(map(str, values), self.command, self.path)
        if request is None:
            self.send_response_only(200)
            self.send_header(HEADER, SUPPORTED_VERSIONS)
            self.send_header("Content-Length", "0")
            self.send_header("Connection", "close")
            self.end_headers()
            return False
        self._decree_request = request
        current.set(Scope(request))
        return True

    _end_after(cls, "handle_one_request")
    # The constructor serves the whole connection.
    _end_after(cls, "__init__")


def patch_wsgiref(module: Any) -> None:
    _end_after(module.BaseHandler, "run", "request_handler")
