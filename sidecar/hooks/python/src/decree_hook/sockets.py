"""Notes each TCP connection that the process opens, by the name that the application gave, and checks a command's.

Most clients resolve a name and then connect to an address, so the hook remembers which name led to which address.
"""

from __future__ import annotations

import _socket
from errno import ECONNREFUSED

from . import connections, refusals
from .direct import is_http_client
from .patching import replaces
from .tracers import is_called_from

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_MAX_NAMES = 1024
# The name of Postgres's Unix socket ends with this and its port.
_POSTGRES_SOCKET = ".s.PGSQL."
# The other database drivers that connect in Python, by their usual ports.
_DRIVERS = {3306: ("aiomysql.", "mysql.", "pymysql."), 6379: ("redis.", "valkey."), 27017: ("pymongo.",)}

# The latest name that was resolved to each address and port. The port is 0 if the lookup had none.
_names: dict[tuple[object, object], str] = {}


def _text(host: object) -> str:
    return host.decode("latin-1") if isinstance(host, (bytes, bytearray)) else str(host or "")


def _note_lookup(host: object, results: Any) -> None:
    if len(_names) >= _MAX_NAMES:
        _names.clear()
    for *_, address in results:
        _names[address[0], address[1]] = _text(host)


def _check_connection(host: object, port: object) -> connections.Peer | None:
    """Returns the peer to note for a connection that may be opened, or None if an HTTP client is responsible for it."""
    # The real function reports wrong arguments.
    if not str(port).isdecimal() or is_http_client():
        return None
    address, number = _text(host), int(str(port))
    name = _names.get((address, number)) or _names.get((address, 0)) or address
    refusals.check_connection(name, number, address)
    return name, number, address


def _check_unix_connection(path: object) -> connections.Peer | None:
    """Like `_check_connection`. Only a database's Unix socket has a peer, which is `localhost`."""
    _, is_postgres, suffix = _text(path).rpartition(_POSTGRES_SOCKET)
    if is_postgres and suffix.isdecimal():
        port = int(suffix)
    else:
        port = next((port for port, modules in _DRIVERS.items() if is_called_from(modules)), 0)
    if not port:
        return None
    refusals.check("localhost", port, refusals.connection_error)
    return "localhost", port, ""


def _patch_lookup(module: Any) -> None:
    real_lookup = module.getaddrinfo

    @replaces(module, "getaddrinfo")
    def getaddrinfo(host: Any, *args: Any, **kwargs: Any) -> Any:
        results = real_lookup(host, *args, **kwargs)
        _note_lookup(host, results)
        return results


def _patch_connect(cls: Any) -> None:
    real_connect, real_connect_ex = cls.connect, cls.connect_ex

    def prepare(sock: Any, address: Any) -> None:
        peer = None
        if isinstance(address, tuple) and len(address) >= 2 and _is_tcp(sock):
            peer = _check_connection(*address[:2])
        elif sock.family == _socket.AF_UNIX and sock.type == _socket.SOCK_STREAM:
            peer = _check_unix_connection(address)
        if peer is not None:
            connections.note(sock, peer)

    @replaces(cls, "connect")
    def connect(self: Any, address: Any) -> Any:
        prepare(self, address)
        return real_connect(self, address)

    @replaces(cls, "connect_ex")
    def connect_ex(self: Any, address: Any) -> Any:
        try:
            prepare(self, address)
        except ConnectionRefusedError:
            return ECONNREFUSED
        return real_connect_ex(self, address)


def _is_tcp(sock: Any) -> bool:
    return sock.family in (_socket.AF_INET, _socket.AF_INET6) and sock.type == _socket.SOCK_STREAM


def patch_socket(module: Any) -> None:
    """Also covers asyncio's own event loop."""
    _patch_lookup(module)
    _patch_connect(module.socket)
    real_dup = module.socket.dup

    @replaces(module.socket, "dup")
    def dup(self: Any) -> Any:
        duplicate = real_dup(self)
        connections.note_duplicate(duplicate)
        return duplicate


def patch_gevent(module: Any) -> None:
    if hasattr(getattr(module, "SocketMixin", None), "connect"):
        _patch_lookup(module)
        _patch_connect(module.SocketMixin)


def patch_uvloop(module: Any) -> None:
    real_lookup, real_connect = module.Loop.getaddrinfo, module.Loop.create_connection
    real_connect_unix = module.Loop.create_unix_connection

    @replaces(module.Loop, "getaddrinfo")
    async def getaddrinfo(self: Any, host: Any, *args: Any, **kwargs: Any) -> Any:
        results = await real_lookup(self, host, *args, **kwargs)
        _note_lookup(host, results)
        return results

    @replaces(module.Loop, "create_connection")
    async def create_connection(self: Any, protocol_factory: Any, host: Any = None, port: Any = None, **kw: Any) -> Any:
        peer = _check_connection(host, port)
        transport, protocol = await real_connect(self, protocol_factory, host, port, **kw)
        if peer is not None:
            connections.note(connections.socket_of(transport), peer)
        elif host is None:
            connections.note_duplicate(connections.socket_of(transport))
        return transport, protocol

    @replaces(module.Loop, "create_unix_connection")
    async def create_unix_connection(self: Any, protocol_factory: Any, path: Any = None, **kw: Any) -> Any:
        peer = _check_unix_connection(path)
        transport, protocol = await real_connect_unix(self, protocol_factory, path, **kw)
        if peer is not None:
            connections.note(connections.socket_of(transport), peer)
        return transport, protocol
