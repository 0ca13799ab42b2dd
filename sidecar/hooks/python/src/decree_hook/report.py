"""Writes the hook's warnings to the application's standard error, and for the agent's status."""

from __future__ import annotations

import os
import sys

from . import files

_MAX_PATH_LENGTH = 200


def warn(message: str) -> None:
    """Does not use `warnings`, whose filters could hide the message or turn it into an exception."""
    try:
        sys.stderr.write(f"decree: warning: {message}\n")
    except (AttributeError, OSError, ValueError):
        pass  # The process has no standard error.


def describe(method: str, target: str) -> str:
    """Returns `METHOD PATH` for a command. The query is left out, because it can hold secrets."""
    path = target.partition("?")[0][:_MAX_PATH_LENGTH]
    escaped = "".join(char if "!" <= char <= "~" else f"%{ord(char):02X}" for char in path)
    return f"{method or '-'} {escaped or '/'}"


def publish(kind: str, message: str) -> None:
    """Has the agent report `HookWarning` for the next hour. Replaces an earlier message of the same `kind`."""
    path = files.path("status", f"warning-{kind}")
    try:
        with open(path, "wb") as file:
            file.write(message.encode(errors="replace"))
        os.chmod(path, 0o644)
    except OSError:
        pass  # The caller also writes the message to standard error.
