"""Covers psycopg and psycopg2, which use libpq."""

from __future__ import annotations

import os
import sys
from itertools import cycle

from .. import refusals
from . import checked, database_address, guard

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_PORT = 5432
# libpq's status of a connection without a transaction. A commit then sends nothing.
_IDLE = 0
# psycopg's operations that only change the client's settings, listen, or clean up.
_HARMLESS = ("_set_", "notifies", "_rollback_gen", "_close_gen")


def _check_parameters(parameters: dict[str, Any], error: refusals.Error) -> None:
    def setting(name: str) -> str:
        return str(parameters.get(name) or os.environ.get(f"PG{name.upper()}", ""))

    hosts = setting("host") or setting("hostaddr")
    if not hosts and setting("service"):
        return  # Only libpq reads the service's file. The first statement is checked.
    for host, port in zip(hosts.split(","), cycle(setting("port").split(","))):
        refusals.check(*database_address(host, port, _PORT), error)


def _check_connection(connection: Any, error: refusals.Error) -> None:
    if not connection.closed:
        refusals.check(*database_address(connection.info.host, connection.info.port, _PORT), error)


def _psycopg_error(message: str) -> Any:
    return sys.modules["psycopg.errors"].OperationalError(message)


def _check_operation(connection: Any, gen: Any, *_args: Any, **_kwargs: Any) -> None:
    """psycopg passes each operation to `wait`, as a generator that has not started."""
    name = getattr(gen, "__name__", "")
    is_empty_commit = name == "_commit_gen" and connection.pgconn.transaction_status == _IDLE
    if not is_empty_commit and not name.startswith(_HARMLESS):
        _check_connection(connection, _psycopg_error)


def _check_psycopg_parameters(_cls: type, conninfo: str, **kwargs: Any) -> None:
    _check_parameters(sys.modules["psycopg.conninfo"].conninfo_to_dict(conninfo, **kwargs), _psycopg_error)


def _patch_connections(cls: Any) -> None:
    """The callers of the asynchronous methods await them at once, so a blocking check suits both classes."""
    if hasattr(cls, "wait") and hasattr(cls, "_get_connection_params"):
        cls.wait = checked(cls.wait, _check_operation)
        cls._get_connection_params = classmethod(
            checked(cls._get_connection_params.__func__, _check_psycopg_parameters)
        )


def patch_psycopg(module: Any) -> None:
    _patch_connections(getattr(module, "Connection", None))


def patch_async_psycopg(module: Any) -> None:
    _patch_connections(getattr(module, "AsyncConnection", None))


def patch_psycopg2(module: Any) -> None:
    extensions: Any = sys.modules.get("psycopg2.extensions")
    if not hasattr(module, "_connect") or not hasattr(getattr(extensions, "connection", None), "info"):
        return
    error = module.OperationalError

    def check_dsn(dsn: str, *_args: Any, **_kwargs: Any) -> None:
        _check_parameters(extensions.parse_dsn(dsn), error)

    def check_commit(connection: Any) -> None:
        if not connection.closed and connection.info.transaction_status != _IDLE:
            _check_connection(connection, error)

    module._connect = checked(module._connect, check_dsn)
    statements = ("execute", "executemany", "callproc", "copy_from", "copy_to", "copy_expert")
    guard(extensions.cursor, statements, lambda cursor: _check_connection(cursor.connection, error))
    guard(extensions.connection, ("commit",), check_commit)
    guard(extensions.connection, ("lobject", "tpc_begin", "tpc_commit"), lambda self: _check_connection(self, error))
