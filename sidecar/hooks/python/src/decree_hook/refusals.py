"""Refuses a command's TCP traffic that the sidecar cannot record, from generator 8 on.

Every replica and every replay would repeat such traffic. `crds/wire/src/hook.rs` specifies the rules and the files.
"""

from __future__ import annotations

import os
from errno import ECONNREFUSED

from . import direct, files, report
from .addresses import LOOPBACK, is_local_api, is_own_class, join_address
from .context import current, marked_command

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from .routes import Routes

    # Creates a library's exception from a message.
    Error = Callable[[str], Exception]

# The layout of the file `blocked`.
_SLOTS = 4096
_SLOT_SIZE = 24


def connection_error(message: str) -> Exception:
    return ConnectionRefusedError(ECONNREFUSED, message)


def guarding_routes() -> Routes | None:
    """Returns the routes of the calling code's command, if its traffic must be routed or refused."""
    scope = current.get()
    if scope is None or not scope.request.is_command or not scope.request.capabilities.default_recording:
        return None
    command = marked_command()
    return None if command is None else command.routes


def is_decree(routes: Routes, host: str, port: int) -> bool:
    """Whether the address is the sidecar's or the own class's."""
    return routes.is_sidecar(host, port) or is_own_class(host, port) or (host in LOOPBACK and is_local_api(port))


def stays_direct(routes: Routes, names: tuple[str, ...], port: int) -> bool:
    """Whether the calling code's traffic to the host with these `names` is left alone."""
    return routes.leaves_direct(names, port) or direct.is_exporter()


def is_forbidden(host: str, port: int, address: str = "") -> bool:
    """Whether the calling code must not send to the host. `address` is what its name resolved to, if that is known."""
    routes = guarding_routes()
    if routes is None or is_decree(routes, host, port) or is_decree(routes, address, port):
        return False
    return not stays_direct(routes, (host, address), port)


def check(host: str, port: int, error: Error) -> None:
    """Raises `error` if the calling code must not send to the host."""
    if is_forbidden(host, port):
        refuse("tcp", host, port, error)


def check_connection(host: str, port: int, address: str) -> None:
    """Like `check`, for a new connection of a socket. Before generator 8, it is only reported."""
    if guarding_routes() is None:
        direct.report("tcp", host, port)
    elif is_forbidden(host, port, address):
        refuse("tcp", host, port, connection_error)


def refuse(scheme: str, host: str, port: int, error: Error) -> None:
    """Raises `error`, except after a detached handler's response. It then reports a direct call with `scheme`."""
    command = marked_command()
    if command is None or (command.is_detached() and (command.responded or not command.in_flight)):
        direct.report(scheme, host, port)
        return
    _mark_blocked(command.position)
    direct.report("refused", host, port)
    raise error(
        f"Decree refused this command's connection to {join_address(host, port)}, because every replica would repeat "
        "it. The command's earlier changes and calls stand. Send the effect from a subscription, or add the address to "
        "allowDirect if repeating it is harmless."
    )


def _mark_blocked(position: int) -> None:
    """Tells the sidecar that any response to the command is final."""
    try:
        descriptor = os.open(files.path("blocked"), os.O_WRONLY)
        try:
            os.pwrite(descriptor, b"%d\n" % position, _SLOT_SIZE * (position % _SLOTS))
        finally:
            os.close(descriptor)
    except OSError as error:
        report.warn(f"the hook cannot record that it refused a connection of command {position}: {error}.")
