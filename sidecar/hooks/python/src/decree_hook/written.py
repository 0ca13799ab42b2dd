"""Stops a command before it writes a file that the copies of `decree dev` share.

An audit hook sees every way of opening a file. It slows the whole process, most of all its imports, so it is installed
at the first command, and never on a cluster.
"""

from __future__ import annotations

import os
import sys
from functools import cache

from . import files
from .clock import real_time
from .context import current_command
from .report import describe
from .tracers import is_called_from

TYPE_CHECKING = False
if TYPE_CHECKING:
    import re
    from typing import Any

VARIABLE = "DECREE_WRITABLE"

_LOGGERS = ("logging.", "loguru.", "structlog.")
# `decree dev` ends the process much sooner.
_BLOCKED_SECONDS = 30


@cache
def _writable() -> re.Pattern[str] | None:
    if VARIABLE not in os.environ:
        return None
    import re

    return re.compile(os.environ[VARIABLE], re.IGNORECASE)


@cache
def watch() -> None:
    """Starts checking, if `decree dev` asks for it. Only the first call has an effect."""
    if _writable() is not None:
        sys.addaudithook(_on_event)


def _on_event(event: str, args: tuple[Any, ...]) -> None:
    if event == "open":
        if args[2] & (os.O_WRONLY | os.O_RDWR):
            check(args[0])
    elif event == "os.rename":
        check(args[1])


def is_shared(path: str) -> bool:
    """Whether commands must not write the file at this absolute path."""
    writable = _writable()
    if writable is None or path.startswith(files.path("")):
        return False
    return not (writable.search(path) or writable.search(os.path.realpath(path)))


def check(name: Any) -> None:
    """Never returns if a command is about to write a shared file. An exception would let it choose another outcome."""
    command = current_command()
    if command is None or isinstance(name, int):
        return
    try:
        path = os.path.abspath(os.fsdecode(name))
        if not is_shared(path) or is_called_from(_LOGGERS):
            return
    except (OSError, TypeError, ValueError):
        return  # The application's own call reports that.
    try:
        with open(files.path("status", "refused"), "ab") as file:
            file.write(os.fsencode(f"{describe(command.method, command.target)} {os.path.realpath(path)}\n"))
        real_time.sleep(_BLOCKED_SECONDS)
    finally:
        os._exit(1)
