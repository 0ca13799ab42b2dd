"""Writes the hook's warnings to the application's standard error."""

from __future__ import annotations

import sys


def warn(message: str) -> None:
    """Does not use `warnings`, whose filters could hide the message or turn it into an exception."""
    try:
        sys.stderr.write(f"decree: warning: {message}\n")
    except (AttributeError, OSError, ValueError):
        pass  # The process has no standard error.
