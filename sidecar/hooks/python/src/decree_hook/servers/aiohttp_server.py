"""Hooks aiohttp's server, version 3.8 and later."""

from __future__ import annotations

from ..context import Scope, current, run_in
from ..patching import replaces
from . import HEADER, SUPPORTED_VERSIONS, begin, end

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_HEADER = HEADER.encode()


def _take_header(request: Any) -> list[str]:
    message = request._message
    if HEADER not in message.headers:
        return []
    headers = message.headers.copy()
    values: list[str] = headers.popall(HEADER)
    raw = tuple(header for header in message.raw_headers if header[0].lower() != _HEADER)
    request._headers = type(message.headers)(headers)
    request._message = message._replace(headers=request._headers, raw_headers=raw)
    for view in ("headers", "raw_headers", "message"):
        request._cache.pop(view, None)
    return values


def patch_aiohttp(module: Any) -> None:
    cls = module.RequestHandler
    real_handle, real_log = cls._handle_request, cls.log_access

    async def answer_probe(_: object) -> Any:
        return module.Response(headers={HEADER: SUPPORTED_VERSIONS})

    @replaces(cls, "_handle_request")
    async def handle(self: Any, incoming: Any, start_time: object, handler: object) -> Any:
        request = begin(_take_header(incoming), incoming.method, incoming._message.path)
        if request is None:
            return await real_handle(self, incoming, start_time, answer_probe)
        token = current.set(Scope(request))
        try:
            return await real_handle(self, incoming, start_time, handler)
        finally:
            end(request, token)

    @replaces(cls, "log_access")
    def log_access(*args: Any, **kwargs: Any) -> Any:
        return run_in(None, real_log, *args, **kwargs)
