"""Writes the start and the end of each handler to the sidecar's file `handlers`.

The file outlives this process. If a record has no end when the process is gone, the sidecar rebuilds the replica.
"""

from __future__ import annotations

import os
import re

from . import files, identity, report

_OFFSET = re.compile(r"([0-9]{1,9})\.")


class HandlerTable:
    """The caller serializes all calls."""

    def __init__(self) -> None:
        self._descriptor: int | None = None
        self._has_failed = False

    def write_start(self, label: str, key: str) -> int | None:
        """Returns the offset of the record, or None if there is no record."""
        match = _OFFSET.match(label)
        if match is None:
            return None
        offset = int(match[1])
        return offset if self._write(f"R {identity.own()} {key} {label}\n".encode(), offset) else None

    def write_end(self, offset: int, has_failed: bool) -> None:
        self._write(b"E!" if has_failed else b"E", offset)

    def _write(self, data: bytes, offset: int) -> bool:
        try:
            if self._descriptor is None:
                self._descriptor = os.open(files.path("handlers"), os.O_WRONLY)
            os.pwrite(self._descriptor, data, offset)
        except OSError as error:
            if not self._has_failed:
                self._has_failed = True
                report.warn(f"the hook cannot record which handlers are running: {error}.")
            return False
        return True
