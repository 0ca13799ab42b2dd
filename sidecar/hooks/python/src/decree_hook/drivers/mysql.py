"""Covers mysqlclient."""

from __future__ import annotations

from functools import partial

from .. import refusals
from ..patching import replaces
from . import database_address, guard

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_PORT = 3306
# The client library's CR_CONN_HOST_ERROR.
_CANNOT_CONNECT = 2003
_POSITIONAL = ("host", "user", "password", "database", "port")


def patch_mysqlclient(module: Any) -> None:
    if not hasattr(module, "_mysql"):
        return  # PyMySQL can take the same name.
    cls = module.Connection
    real_init = cls.__init__

    def check(connection: Any) -> None:
        host, port = connection._decree_address
        refusals.check(host, port, partial(module.OperationalError, _CANNOT_CONNECT))

    @replaces(cls, "__init__")
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        options = {**dict(zip(_POSITIONAL, args)), **kwargs}
        self._decree_address = database_address(options.get("host"), options.get("port"), _PORT)
        check(self)
        real_init(self, *args, **kwargs)

    guard(cls, ("query", "send_query", "commit"), check)
