"""Checks a command's writes to sockets and to the transports of event loops, before a byte is encrypted or buffered."""

from __future__ import annotations

from .connections import check_write, socket_of
from .patching import extend_type, named_like, replaces
from .refusals import guarding_routes

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

_TRANSPORT_METHODS = ("write", "writelines")


def _guard_socket(cls: Any, *names: str) -> None:
    def guard(name: str) -> None:
        original = getattr(cls, name)

        @replaces(cls, name)
        def send(self: Any, /, *args: Any, **kwargs: Any) -> Any:
            if guarding_routes() is not None:
                check_write(self)
            return original(self, *args, **kwargs)

    for name in names:
        if hasattr(cls, name):
            guard(name)


def patch_socket(module: Any) -> None:
    """Also covers Trio, and the `sock_sendall` of event loops."""
    _guard_socket(module.socket, "send", "sendall", "sendfile", "sendmsg", "sendto")


def patch_ssl(module: Any) -> None:
    _guard_socket(module.SSLSocket, "send", "sendfile", "write")


def patch_pyopenssl(module: Any) -> None:
    _guard_socket(module.Connection, "send", "sendall", "write")


def _guarded_write(original: Callable[..., Any]) -> Callable[..., Any]:
    def write(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        if guarding_routes() is not None and not self.is_closing() and not _carries_tls(self):
            check_write(socket_of(self))
        return original(self, *args, **kwargs)

    return named_like(original, write)


def _carries_tls(transport: Any) -> bool:
    """The transport above it is checked. What else TLS writes, such as its closing alert, must not fail."""
    return type(transport.get_protocol()).__name__ == "SSLProtocol"


def _guard_transport(cls: Any) -> None:
    for name in _TRANSPORT_METHODS:
        setattr(cls, name, _guarded_write(getattr(cls, name)))


def patch_transports(module: Any) -> None:
    _guard_transport(module._SelectorSocketTransport)


def patch_tls_transports(module: Any) -> None:
    _guard_transport(module._SSLProtocolTransport)


def patch_uvloop(module: Any) -> None:
    for class_name in ("TCPTransport", "UnixTransport", "_SSLProtocolTransport"):
        cls = getattr(module.loop, class_name, None)
        if cls is not None:
            extend_type(cls, {name: _guarded_write(getattr(cls, name)) for name in _TRANSPORT_METHODS})
