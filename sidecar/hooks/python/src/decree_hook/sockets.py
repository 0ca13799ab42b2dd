"""Reports the TCP connections that commands open, by the name that the application gave.

Most clients resolve a name and then connect to an address, so the hook remembers which name led to which address.
"""

from __future__ import annotations

import _socket

from .context import current_command
from .direct import report_connection
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_MAX_NAMES = 1024

# The latest name that was resolved to each address and port. The port is 0 if the lookup had none.
_names: dict[tuple[object, object], str] = {}


def _text(host: object) -> str:
    return host.decode("latin-1") if isinstance(host, (bytes, bytearray)) else str(host or "")


def _note_lookup(host: object, results: Any) -> None:
    if len(_names) >= _MAX_NAMES:
        _names.clear()
    for *_, address in results:
        _names[address[0], address[1]] = _text(host)


def _note_connection(host: object, port: object) -> None:
    # The real function reports wrong arguments.
    if current_command() is not None and str(port).isdecimal():
        address, number = _text(host), int(str(port))
        report_connection(_names.get((address, number)) or _names.get((address, 0)) or address, number)


def _patch_lookup(module: Any) -> None:
    real_lookup = module.getaddrinfo

    @replaces(module, "getaddrinfo")
    def getaddrinfo(host: Any, *args: Any, **kwargs: Any) -> Any:
        results = real_lookup(host, *args, **kwargs)
        _note_lookup(host, results)
        return results


def _patch_connect(cls: Any, name: str) -> None:
    real_connect = getattr(cls, name)

    @replaces(cls, name)
    def connect(self: Any, address: Any) -> Any:
        if isinstance(address, tuple) and len(address) >= 2 and _is_tcp(self):
            _note_connection(*address[:2])
        return real_connect(self, address)


def _is_tcp(sock: Any) -> bool:
    return sock.family in (_socket.AF_INET, _socket.AF_INET6) and sock.type == _socket.SOCK_STREAM


def patch_socket(module: Any) -> None:
    """Also covers asyncio's own event loop."""
    _patch_lookup(module)
    _patch_connect(module.socket, "connect")
    _patch_connect(module.socket, "connect_ex")


def patch_gevent(module: Any) -> None:
    if hasattr(getattr(module, "SocketMixin", None), "connect"):
        _patch_lookup(module)
        _patch_connect(module.SocketMixin, "connect")
        _patch_connect(module.SocketMixin, "connect_ex")


def patch_uvloop(module: Any) -> None:
    real_lookup, real_connect = module.Loop.getaddrinfo, module.Loop.create_connection

    @replaces(module.Loop, "getaddrinfo")
    async def getaddrinfo(self: Any, host: Any, *args: Any, **kwargs: Any) -> Any:
        results = await real_lookup(self, host, *args, **kwargs)
        _note_lookup(host, results)
        return results

    @replaces(module.Loop, "create_connection")
    async def create_connection(self: Any, protocol_factory: Any, host: Any = None, port: Any = None, **kw: Any) -> Any:
        _note_connection(host, port)
        return await real_connect(self, protocol_factory, host, port, **kw)
