"""Tells `decree dev` which SQLite files the application opens, so that it can warn of one that all copies share."""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

MAX_PATHS = 64

_listed: set[str] = set()


def note_connection(database: Any) -> None:
    """Appends the absolute path and a zero byte to the file in `DECREE_DATABASE_LIST`, once."""
    list_path = os.environ.get("DECREE_DATABASE_LIST")
    if not list_path or len(_listed) >= MAX_PATHS:
        return
    try:
        path = _file_of(os.fsdecode(database))
        if path is not None and path not in _listed:
            _listed.add(path)
            with open(list_path, "ab") as file:
                file.write(os.fsencode(path) + b"\0")
    except (OSError, TypeError, ValueError):
        pass  # The application has its connection, and only a warning is lost.


def _file_of(name: str) -> str | None:
    if name.startswith("file:"):
        from urllib.parse import unquote, urlsplit

        uri = urlsplit(name)
        if "mode=memory" in uri.query.split("&"):
            return None
        name = unquote(uri.path)
    return None if name in ("", ":memory:") else os.path.abspath(name)
