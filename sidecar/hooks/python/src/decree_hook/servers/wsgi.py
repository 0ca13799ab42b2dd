"""Hooks gunicorn's WSGI workers and waitress. Only the application runs in the request's scope, not the server."""

from __future__ import annotations

import os

from ..context import Request, Scope, current, run_in
from ..handlers import registry
from ..patching import replaces
from . import DRAIN_SIZE, PROBE_PATH, Blocked, Reply, begin, finish
from .holding import hold_thread

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

# The keys in the WSGI environment under which gunicorn's patch passes the headers' values.
_VALUES = "decree.hook"
_ROUTES = "decree.routes"
# The key of a list in which gunicorn's patch receives the handler that the request started.
_STARTED = "decree.started"


class _Body:
    """A response body that is produced and closed in the request's scope."""

    __slots__ = ("_body", "_chunks", "_request", "_scope")

    def __init__(self, body: Any, request: Request, scope: Scope | None) -> None:
        self._body, self._request, self._scope = body, request, scope
        self._chunks: Iterator[bytes] | None = None

    def __iter__(self) -> _Body:
        return self

    def __next__(self) -> bytes:
        token = current.set(self._scope)
        try:
            if self._chunks is None:
                self._chunks = iter(self._body)
            return next(self._chunks)
        finally:
            self._scope = current.get()
            current.reset(token)

    def close(self) -> None:
        self._request.responded = True
        token = current.set(self._scope)
        try:
            if hasattr(self._body, "close"):
                self._body.close()
        finally:
            current.reset(token)
            finish(self._request)


class _SizedBody(_Body):
    """Servers compute `Content-Length` for a body that consists of one chunk."""

    __slots__ = ()

    def __len__(self) -> int:
        return len(self._body)


def _end_on_close(file_wrapper: Any, request: Request, scope: Scope | None) -> None:
    """Closing a file can run the application's code. Django sends `request_finished` there."""
    real_close = getattr(file_wrapper, "close", None)

    def close() -> None:
        if scope is not None:
            request.responded = True
        try:
            if real_close is not None:
                run_in(scope, real_close)
        finally:
            finish(request)

    file_wrapper.close = close


def _reply(reply: Reply, environ: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
    # Closing a connection with unread data resets it, and the client could lose the response.
    while environ["wsgi.input"].read(DRAIN_SIZE):
        pass
    start_response(f"{reply.status} {reply.reason}", reply.headers)
    return []


class _Application:
    def __init__(self, application: Callable[..., Any], key: str, routes_key: str) -> None:
        self._application, self._key, self._routes_key = application, key, routes_key

    def __getattr__(self, name: str) -> Any:
        return getattr(self._application, name)

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Any:
        value = environ.pop(self._key, None)
        started = environ.pop(_STARTED, None)
        routes = environ.pop(self._routes_key, None)
        path = environ.get("RAW_URI") or environ.get("REQUEST_URI") or environ["PATH_INFO"]
        request = begin((value,), environ["REQUEST_METHOD"], path, [routes] if routes else []) if value else Request()
        if isinstance(request, Blocked):
            request = hold_thread(request)
        if isinstance(request, Reply):
            return _reply(request, environ, start_response)
        if started is not None and request.handler is not None:
            started.append(request.handler)
        file_wrapper = environ.get("wsgi.file_wrapper")
        token = current.set(Scope(request))
        try:
            body = self._application(environ, start_response)
            scope = current.get()
        except BaseException:
            finish(request)
            raise
        finally:
            current.reset(token)
        if type(body) is list:
            finish(request)
            return body
        # The server recognizes its own file wrapper, and sends the file directly.
        if isinstance(file_wrapper, type) and isinstance(body, file_wrapper):
            if request.is_command and request.capabilities.handler_calls:
                _end_on_close(body, request, scope)
                return body
            request.finish()
            if request.handler is not None:
                _end_on_close(body, request, None)
            return body
        return (_SizedBody if hasattr(body, "__len__") else _Body)(body, request, scope)


def patch_waitress(module: Any) -> None:
    """Waitress drops headers with underscores, so the environment's key can only come from the real spelling."""
    real_init = module.BaseWSGIServer.__init__

    @replaces(module.BaseWSGIServer, "__init__")
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        real_init(self, *args, **kwargs)
        self.application = _Application(self.application, "HTTP_DECREE_HOOK", "HTTP_DECREE_HOOK_ROUTES")


def _take_headers(request: Any) -> None:
    """Moves the headers from gunicorn's request, which its hooks and access log see, to attributes."""
    values = [value for name, value in request.headers if name == "DECREE-HOOK"]
    if values:
        request.headers = [header for header in request.headers if header[0] != "DECREE-HOOK"]
        request._decree_value = ",".join(values)
    routes = [value for name, value in request.headers if name == "DECREE-HOOK-ROUTES"]
    if routes:
        request.headers = [header for header in request.headers if header[0] != "DECREE-HOOK-ROUTES"]
        request._decree_routes = routes[-1]


def patch_gunicorn_environ(module: Any) -> None:
    real_create = module.create

    @replaces(module, "create")
    def create(req: Any, *args: Any, **kwargs: Any) -> Any:
        value = vars(req).pop("_decree_value", None)
        if value is not None and req.path == PROBE_PATH:
            req.path = os.environ.get("SCRIPT_NAME", "") + PROBE_PATH  # Gunicorn refuses paths without this prefix.
        response, environ = real_create(req, *args, **kwargs)
        if value is not None:
            environ[_VALUES] = value
            environ[_ROUTES] = vars(req).pop("_decree_routes", None)
            environ[_STARTED] = req._decree_started = []
        return response, environ


def patch_gunicorn_worker(module: Any) -> None:
    (worker,) = (
        getattr(module, name) for name in ("SyncWorker", "ThreadWorker", "AsyncWorker") if name in vars(module)
    )
    real_handle = worker.handle_request
    # The threaded worker has no listener before the request in its arguments.
    position = 0 if worker.__name__ == "ThreadWorker" else 1

    @replaces(worker, "handle_request")
    def handle_request(self: Any, *args: Any, **kwargs: Any) -> Any:
        _take_headers(args[position])
        if type(self.wsgi) is not _Application:
            self.wsgi = _Application(self.wsgi, _VALUES, _ROUTES)
        try:
            return real_handle(self, *args, **kwargs)
        finally:
            # Gunicorn does not close the body if its access logger raises an exception.
            for handler in vars(args[position]).pop("_decree_started", ()):
                registry.end(handler)


def patch_gunicorn_seed(module: Any) -> None:
    """Gunicorn seeds `random` with system entropy in each worker, which would count as an explicit seed."""

    @replaces(module, "seed")
    def seed() -> None:
        module.random.seed()
