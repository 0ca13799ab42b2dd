"""Reads the log's seed for the values of start-up and of imports."""

from __future__ import annotations

import os
import time

from . import files
from .report import warn

_POLL_SECONDS = 0.02
_MAX_POLLS = 30_000

_known: list[bytes] = []


def read() -> bytes:
    """Waits until the sidecar has read the log. The result is empty if the log has no seed."""
    for _ in range(_MAX_POLLS):
        if _known:
            return _known[0]
        try:
            with open(files.path("seed"), "rb") as file:
                text = file.read()
        except FileNotFoundError:
            text = b""
        if text == b"?":
            time.sleep(_POLL_SECONDS)
        else:
            _known.append(bytes.fromhex(text.decode()))
    warn("exiting, because the sidecar has not read the log's start-up seed. See the sidecar's status.")
    os._exit(1)
