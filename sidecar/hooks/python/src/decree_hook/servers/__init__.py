"""The protocol between the sidecar and the hook. The modules of this package connect it to HTTP servers."""

from __future__ import annotations

import re
from hmac import compare_digest

from ..context import Request, Scope, current, process
from ..generator import Entropy
from ..monotonic import note_command

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from contextvars import Token

HEADER = "decree-hook"
PROBE_PATH = "/.decree/hook"
SUPPORTED_VERSIONS = "1,2,3,4,5"

_COMMAND = re.compile(r"([1-5]) ([0-9]{1,20}|load) ([0-9]{1,20}) ([0-9a-fA-F]{64})")


def begin(values: Iterable[str], method: str, path: str) -> Request | None:
    """Starts a request whose `decree-hook` headers had `values`. Returns None for the probe."""
    for value in values:
        # Servers join repeated headers with commas, and a client may have sent one of its own.
        for part in value.split(","):
            token, _, fields = part.strip().partition(" ")
            if not compare_digest(token.encode("ascii", "replace"), process.token):
                continue
            if fields == "probe" and method == "GET" and path.endswith(PROBE_PATH) and process.healthy:
                process.serving = True
                return None
            if command := _COMMAND.fullmatch(fields):
                generator, milliseconds = map(int, command.group(1, 3))
                position = None if command[2] == "load" else int(command[2])
                entropy = Entropy(bytes.fromhex(command[4]))
                request = Request.command(generator, position, milliseconds * 1_000_000, entropy)
                note_command(request)
                return request
    return Request()


def end(request: Request, token: Token[Scope | None]) -> None:
    """Ends a request that a coroutine handled, and leaves its scope."""
    request.finish()
    try:
        current.reset(token)
    except ValueError:
        return  # The garbage collector closed the coroutine, in the context of unrelated code.
