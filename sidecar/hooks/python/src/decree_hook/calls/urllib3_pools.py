"""Covers the pools of urllib3, and so requests and botocore.

A pool connects to its host or its proxy before `http.client` sees the request. A request for the sidecar therefore gets
a connection of its own. It still occupies one of the pool's, which stays as it was.
"""

from __future__ import annotations

from contextvars import ContextVar

from ..patching import replaces
from ..routes import Url
from . import Call
from .http_client import connects_as_usual, reaches_unix_socket, uses_tcp
from .settings import Limits, Proxy, as_text, proxy_authorization, socket_seconds

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The request that `urlopen` is sending.
sending: ContextVar[Call | None] = ContextVar("decree_sending", default=None)


def is_urllib3_future(module: Any) -> bool:
    """That fork can be installed under the name `urllib3`. It does not use `http.client`."""
    return hasattr(module, "ResponsePromise")


def uses_unix_socket(pool: Any) -> bool:
    """Only a subclass's can, as in Docker's client."""
    has_usual_factory = str(pool._new_conn.__module__).startswith(("urllib3.", "urllib3_future."))
    if has_usual_factory and connects_as_usual(pool.ConnectionCls):
        return False
    if "_decree_is_unix" not in vars(pool):
        connection = pool._new_conn()
        pool._decree_is_unix = reaches_unix_socket(connection)
        connection.close()
    return bool(pool._decree_is_unix)


def _proxy(pool: Any) -> Proxy | None:
    if "_socks_options" in pool.conn_kw:
        return Proxy("socks", "", 0, None)
    if pool.proxy is None:
        return None
    return Proxy(pool.proxy.scheme, pool.proxy.host, pool.proxy.port, proxy_authorization(pool.proxy_headers.items()))


def describe(module: Any, pool: Any, method: str, url: str, headers: Any, is_routable: bool = True) -> Call:
    """Takes the arguments of `urlopen`."""
    destination = Url.parse(url) or Url(pool.scheme, pool.host, pool.port, url)
    if destination.target.startswith("/"):
        destination.target = module._encode_target(destination.target)  # As the real method does.
    names = (as_text(name) for name in headers or pool.headers)
    return Call(method, destination, names, lambda: uses_unix_socket(pool), _proxy(pool), is_routable)


def limits_of(pool: Any, options: dict[str, Any]) -> Limits:
    """Takes the keyword arguments of `_make_request`. urllib3's `total` only shortens its limit for each read."""
    timeout = pool._get_timeout(options["timeout"]) if "timeout" in options else pool.timeout
    limits = [seconds for seconds in (timeout._read, timeout.total) if isinstance(seconds, (int, float))]
    return Limits(min(limits) if limits else socket_seconds(timeout._read))


def needs_own_connection(pool: Any, call: Call) -> bool:
    """botocore's connections bypass `http_client`, so they cannot delegate a call."""
    return call.needs_own_connection or (call.is_delegated and not uses_unix_socket(pool))


def _check(call: Call, connection: Any) -> None:
    """`http_client` sees neither botocore's requests nor those whose TLS handshake fails."""
    call.check()
    if uses_tcp(connection):
        call.report_if_direct()


def skip_for_sidecar(cls: Any, name: str) -> None:
    """Patches a method that connects before the request is sent."""
    original = getattr(cls, name)

    @replaces(cls, name)
    def method(self: Any, conn: Any) -> None:
        call = sending.get()
        if call is not None:
            if needs_own_connection(self, call):
                return
            _check(call, conn)
        original(self, conn)


def patch_pools(module: Any) -> None:
    cls, tls_cls = module.HTTPConnectionPool, module.HTTPSConnectionPool
    methods = ("_make_request", "_prepare_proxy", "_validate_conn")
    is_known = hasattr(module, "_encode_target") and all(hasattr(tls_cls, name) for name in methods)
    if not is_known or is_urllib3_future(module):
        return
    real_urlopen, real_make_request = cls.urlopen, cls._make_request
    # botocore and test tools replace the pools' connection classes.
    plain_connection = module.HTTPConnection

    @replaces(cls, "urlopen")
    def urlopen(self: Any, method: str, url: str, body: Any = None, headers: Any = None, *args: Any, **kw: Any) -> Any:
        call = describe(module, self, method, url, headers)
        if call.is_delegated:
            kw.pop("pool_timeout", None)
        token = sending.set(call)
        try:
            return real_urlopen(self, method, url, body, headers, *args, **kw)
        finally:
            sending.reset(token)

    @replaces(cls, "_make_request")
    def make_request(self: Any, conn: Any, method: str, url: str, *args: Any, **kwargs: Any) -> Any:
        call = sending.get()
        if call is None:
            return real_make_request(self, conn, method, url, *args, **kwargs)
        if needs_own_connection(self, call):
            used = plain_connection(call.url.host, call.url.port)
            used._decree_call = call
        else:
            _check(call, conn)
            used = conn
        if call.is_delegated:
            used._decree_limits = limits_of(self, kwargs)
        try:
            return real_make_request(self, used, method, url, *args, **kwargs)
        except BaseException as error:
            if used is not conn:
                used.close()
            if call.is_delegated:
                forget_proxy(conn)
                if isinstance(error, ConnectionRefusedError):
                    raise module.NewConnectionError(self, error.strerror) from error
            raise

    skip_for_sidecar(tls_cls, "_prepare_proxy")
    skip_for_sidecar(tls_cls, "_validate_conn")


def forget_proxy(failed_connection: Any) -> None:
    """The pool would blame the proxy for the error, but only in a replica where the connection is still unused."""
    failed_connection.proxy = None
