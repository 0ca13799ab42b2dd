"""Knows the addresses of the sidecar and of the application's class. `crds/wire/src/hook.rs` has their sources."""

from __future__ import annotations

import _socket
import os

from . import files

LOOPBACK = ("127.0.0.1", "localhost", "::1")
_VARIABLE = "DECREE_CLASS_ADDRESSES"

_known: frozenset[tuple[str, str]] | None = None


def is_own_class(host: str | None, port: int | None) -> bool:
    """Only a command may ask, because the sidecar may not have written its file before the first one."""
    global _known
    if _known is None:
        entries = (
            entry.strip().rpartition(":") for entry in f"{_read_file()},{os.environ.get(_VARIABLE, '')}".split(",")
        )
        _known = frozenset((_normalize(name), number) for name, _, number in entries)
    return (_normalize(host or ""), str(port or 80)) in _known


def is_local_api(port: int) -> bool:
    """Whether the sidecar's local API has this port on the loopback interface."""
    return os.environ.get("DECREE_API", "").endswith(f":{port}")


def canonical_host(host: str) -> str:
    """Returns one spelling for the rules about addresses, in which all names of this machine are `localhost`."""
    host = _normalize(host)
    family = _socket.AF_INET6 if ":" in host else _socket.AF_INET
    try:
        address = _socket.inet_ntop(family, _socket.inet_pton(family, host))
    except (OSError, ValueError):
        return host
    return "localhost" if address in ("::1", "::", "0.0.0.0") or address.startswith("127.") else address


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _normalize(host: str) -> str:
    host = host.lower().strip("[]").rstrip(".")
    return "localhost" if host in LOOPBACK else host


def _read_file() -> str:
    try:
        with open(files.path("addresses"), encoding="latin-1") as file:
            return file.read()
    except OSError:
        return ""  # An older sidecar writes none.
