"""Plays the sidecar's part, inside the test process and for child processes."""

import os
import shutil
from contextlib import contextmanager
from pathlib import Path

from decree_hook import servers
from decree_hook.context import Scope, current

TESTS = Path(__file__).parent
TOKEN = "5a" * 32
ENTROPY = bytes(range(32)).hex()
LOG_TIME = 1_700_000_000.123
HEADER = f"{TOKEN} 2 7 1700000000123 {ENTROPY}"
# The `generator` fixture changes it.
GENERATOR = 2
UUIDS = ["65763a76-ecce-46c5-8906-463f93528996", "1ce372ee-4e22-487a-a932-4da0c49e532f"]
# The bound, in seconds, for every wait that is expected to end.
TIMEOUT = 60


@contextmanager
def handling(*headers, target="/", routes=None):
    request = servers.begin(headers, "POST", target, [routes] if routes else [])
    token = current.set(Scope(request))
    try:
        yield request
    finally:
        servers.end(request, token)


def command(entropy=ENTROPY, milliseconds=1_700_000_000_123, generator=None, position=7, **delivery):
    return handling(f"{TOKEN} {generator or GENERATOR} {position} {milliseconds} {entropy}", **delivery)


def recording(sidecar, *rules, position=7, label=None, **prefixes):
    """A command of generator 8. The label `-` makes it detached."""
    header = f"{TOKEN} 8 {position} 1700000000123 {ENTROPY}" + (f" - {label} key 0" if label else "")
    return handling(header, routes=sidecar.routes(*rules, **prefixes))


def read():
    return handling()


def in_command(function, **arguments):
    with command(**arguments):
        return function()


def stage(directory):
    """Writes the files that the sidecar writes, and returns the environment that it gives the application."""
    shutil.copytree(TESTS.parent / "src", directory / "python", ignore=shutil.ignore_patterns("__pycache__"))
    (directory / "status").mkdir()
    (directory / "handlers").write_bytes(bytes(1024))
    (directory / "token").write_text(TOKEN)
    path = os.pathsep.join(map(str, (directory / "python", TESTS, TESTS / "programs")))
    return {**os.environ, "PYTHONPATH": path, "PYTHONHASHSEED": "0"}
