"""Remembers where the process's outgoing TCP connections lead, and checks a command's writes to them.

A connection is known by its file descriptor, because TLS and event loops replace the socket object. The table has
neither accepted connections, nor those of covered HTTP clients, whose requests are checked instead.
"""

from __future__ import annotations

import os
import sys

from . import refusals

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    # The name that the application gave, the port, and the resolved address if that is known.
    Peer = tuple[str, int, str]

# These libraries say goodbye when they close a connection. That has no effect, and closing must not fail.
_POLITE_LIBRARIES = frozenset((
    "aiohttp", "aiomysql", "aiosmtplib", "amqp", "anyio", "asyncmy", "asyncpg", "ftplib", "imaplib", "mysql", "pg8000",
    "pika", "pymongo", "pymysql", "smtplib", "trio", "websocket", "websockets",
))  # fmt: skip
_CLOSERS = frozenset(("aclose", "close", "ensure_closed", "logout", "quit", "terminate"))
# smtplib also says goodbye in `__exit__`. A transport is checked before it buffers data, and not again when it sends.
_OTHER_EXEMPTIONS = {
    "smtplib": ("__exit__",),
    "asyncio.selector_events": ("write", "_write_ready", "_write_send", "_write_sendmsg"),
}

# For each descriptor: the inode of its socket, which shows whether the number has been reused since, and the peer.
_outgoing: dict[int, tuple[int, Peer]] = {}


def socket_of(transport: Any) -> Any:
    """Returns None if the transport has no socket, or is closed."""
    try:
        return transport.get_extra_info("socket")
    except (AttributeError, OSError, RuntimeError):
        return None


def _descriptor(sock: Any) -> int:
    try:
        return int(sock.fileno())
    except (AttributeError, OSError, ValueError):
        return -1


def _inode(descriptor: int) -> int | None:
    try:
        return os.fstat(descriptor).st_ino
    except OSError:
        return None


def note(sock: Any, peer: Peer) -> None:
    descriptor = _descriptor(sock)
    inode = _inode(descriptor)
    if inode is not None:
        _outgoing[descriptor] = inode, peer


def note_duplicate(sock: Any) -> None:
    """Notes a socket if it is another descriptor of a known connection."""
    own_inode = _inode(_descriptor(sock))
    for inode, peer in list(_outgoing.values()):
        if inode == own_inode:
            note(sock, peer)


def check_write(sock: Any) -> None:
    """Raises an error if the calling code must not write to the socket."""
    descriptor = _descriptor(sock)
    inode, peer = _outgoing.get(descriptor, (None, None))
    if peer is not None and inode == _inode(descriptor) and refusals.is_forbidden(*peer) and not _is_exempt():
        refusals.refuse("tcp", peer[0], peer[1], refusals.connection_error)


def _is_exempt() -> bool:
    frame = sys._getframe().f_back
    while frame is not None:
        module, function = str(frame.f_globals.get("__name__")), frame.f_code.co_name
        if function in _CLOSERS and module.partition(".")[0] in _POLITE_LIBRARIES:
            return True
        if function in _OTHER_EXEMPTIONS.get(module, ()):
            return True
        frame = frame.f_back
    return False
