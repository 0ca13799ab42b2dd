"""Tells `decree dev` which files commands write, so that it can warn of one that all copies share.

An audit hook sees every way of opening a file. It slows the whole process, most of all its imports, so it is installed
at the first command, and never on a cluster.
"""

from __future__ import annotations

import os
import sys
from functools import cache

from . import files
from .context import current_command
from .report import describe
from .tracers import is_called_from

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

MAX_PATHS = 256

# Logs are not state. A temporary file belongs to one copy, although its name can be the same in all of them.
_IGNORED_WRITERS = ("decree_hook.databases.", "logging.", "loguru.", "structlog.", "tempfile.")

_listed: set[str] = set()


@cache
def watch() -> None:
    """Starts listing, if `decree dev` asks for it. Only the first call has an effect."""
    if "DECREE_REPORT_WRITES" in os.environ:
        sys.addaudithook(_on_event)


def _on_event(event: str, args: tuple[Any, ...]) -> None:
    if event == "open":
        if args[2] & (os.O_WRONLY | os.O_RDWR):
            _note(args[0])
    elif event == "os.rename":
        _note(args[1])


def _is_state(path: str) -> bool:
    if "\n" in path or "/__pycache__/" in path:
        return False
    return not path.startswith(("/dev/", "/proc/", files.path("")))


def _note(name: Any) -> None:
    command = current_command()
    if command is None or isinstance(name, int) or len(_listed) >= MAX_PATHS:
        return
    try:
        path = os.path.abspath(os.fsdecode(name))
        if path in _listed or not _is_state(path) or is_called_from(_IGNORED_WRITERS):
            return
        _listed.add(path)
        with open(files.path("status", "written"), "ab") as file:
            file.write(os.fsencode(f"{describe(command.method, command.target)} {path}\n"))
    except (OSError, TypeError, ValueError):
        pass  # An exception here would fail the application's call.
