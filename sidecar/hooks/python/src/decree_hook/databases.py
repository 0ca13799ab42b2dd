"""Keeps commands from writing a SQLite file that the copies of `decree dev` share, and lists the opened files."""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

MAX_PATHS = 64

# A statement that changes a database, after any comments.
_WRITE = r"(\s|/\*.*?\*/|--[^\n]*\n)*(with\b.*)?\b(insert|update|delete|replace\s+into|alter|drop|create(?!\s+temp))\b"

_listed: set[str] = set()


def note_connection(connection: Any, database: Any) -> None:
    """Does nothing outside `decree dev`."""
    list_path = os.environ.get("DECREE_DATABASE_LIST")
    if not list_path:
        return
    try:
        path = _file_of(os.fsdecode(database))
        if path is not None:
            _guard(connection, path)
            _list(path, list_path)
    except (OSError, TypeError, ValueError):
        pass  # `decree dev` then treats the file like any other that is open.


def _guard(connection: Any, path: str) -> None:
    """SQLite calls the trace callback before it runs a statement, even one that was prepared at start-up."""
    import re

    from . import written

    if written.is_shared(path):
        is_write = re.compile(_WRITE, re.IGNORECASE | re.DOTALL).match
        connection.set_trace_callback(lambda sql: written.check(path) if is_write(sql) else None)


def _list(path: str, list_path: str) -> None:
    """Appends the path and a zero byte, once."""
    if path not in _listed and len(_listed) < MAX_PATHS:
        _listed.add(path)
        with open(list_path, "ab") as file:
            file.write(os.fsencode(path) + b"\0")


def _file_of(name: str) -> str | None:
    if name.startswith("file:"):
        from urllib.parse import unquote, urlsplit

        uri = urlsplit(name)
        if "mode=memory" in uri.query.split("&"):
            return None
        name = unquote(uri.path)
    return None if name in ("", ":memory:") else os.path.abspath(name)
