"""Locates the files that the hook shares with the sidecar."""

from __future__ import annotations

import _thread
import os

# Set when the hook is installed.
directory = ""


def path(*names: str) -> str:
    return os.path.join(directory, *names)


def publish_status(name: str, content: bytes) -> None:
    """Replaces a file in `status` in one step, because the sidecar can read it at any time."""
    temporary = path("status", f".{name}.{os.getpid()}.{_thread.get_ident()}")
    with open(temporary, "wb") as file:
        file.write(content)
    os.chmod(temporary, 0o644)
    os.replace(temporary, path("status", name))
