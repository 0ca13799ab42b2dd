"""Covers the pools of urllib3, and so requests and botocore.

A pool connects to its host or its proxy before `http.client` sees the request. A request for the sidecar therefore gets
a connection of its own. It still occupies one of the pool's, which stays as it was.
"""

from __future__ import annotations

from contextvars import ContextVar

from ..patching import replaces
from ..routes import Url
from . import Call
from .http_client import uses_tcp

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The request that `urlopen` is sending, and whether it needs its own connection.
_sending: ContextVar[tuple[Call | None, bool]] = ContextVar("decree_sending", default=(None, False))


def _report(call: Call | None, connection: Any) -> None:
    """`http_client` sees neither botocore's requests nor those whose TLS handshake fails."""
    if call is not None and uses_tcp(connection):
        call.report_if_direct()


def _skip_for_sidecar(cls: Any, name: str) -> None:
    """Patches a method that connects before the request is sent."""
    original = getattr(cls, name)

    @replaces(cls, name)
    def method(self: Any, conn: Any) -> None:
        call, needs_own_connection = _sending.get()
        if not needs_own_connection:
            _report(call, conn)
            original(self, conn)


def patch_pools(module: Any) -> None:
    cls, tls_cls = module.HTTPConnectionPool, module.HTTPSConnectionPool
    methods = ("_make_request", "_prepare_proxy", "_validate_conn")
    if not hasattr(module, "_encode_target") or not all(hasattr(tls_cls, name) for name in methods):
        return
    real_urlopen, real_make_request = cls.urlopen, cls._make_request
    # botocore and test tools replace the pools' connection classes.
    plain_connection = module.HTTPConnection

    @replaces(cls, "urlopen")
    def urlopen(self: Any, method: str, url: str, body: Any = None, headers: Any = None, *args: Any, **kw: Any) -> Any:
        destination = Url.parse(url) or Url(self.scheme, self.host, self.port, url)
        if destination.target.startswith("/"):
            destination.target = module._encode_target(destination.target)  # As the real method does.
        names = (name.decode("latin-1") if isinstance(name, bytes) else str(name) for name in headers or self.headers)
        call = Call(method, destination, names, lambda: False)
        has_proxy = self.proxy is not None or "_socks_options" in self.conn_kw
        token = _sending.set((call, call.needs_own_connection(has_proxy)))
        try:
            return real_urlopen(self, method, url, body, headers, *args, **kw)
        finally:
            _sending.reset(token)

    @replaces(cls, "_make_request")
    def make_request(self: Any, conn: Any, method: str, url: str, *args: Any, **kwargs: Any) -> Any:
        call, needs_own_connection = _sending.get()
        if call is None or not needs_own_connection:
            _report(call, conn)
            return real_make_request(self, conn, method, url, *args, **kwargs)
        own = plain_connection(call.url.host, call.url.port)
        own._decree_call = call
        try:
            return real_make_request(self, own, method, url, *args, **kwargs)
        except BaseException:
            own.close()
            raise

    _skip_for_sidecar(tls_cls, "_prepare_proxy")
    _skip_for_sidecar(tls_cls, "_validate_conn")
