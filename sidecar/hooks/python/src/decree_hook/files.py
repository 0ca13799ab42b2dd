"""Locates the files that the hook shares with the sidecar."""

from __future__ import annotations

import os

# Set when the hook is installed.
directory = ""


def path(*names: str) -> str:
    return os.path.join(directory, *names)
