"""Covers grpcio. A channel connects on demand, so each call is checked."""

from __future__ import annotations

import sys

from .. import refusals
from ..patching import replaces
from . import guard, url_address

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_KINDS = ("UnaryUnary", "UnaryStream", "StreamUnary", "StreamStream")
_RESOLVERS = ("dns:", "ipv4:", "ipv6:")


def _check(target: str, error: refusals.Error) -> None:
    """A target is like `HOST:PORT`, `dns:///HOST:PORT` or `ipv4:ADDRESS:PORT,ADDRESS:PORT`."""
    if target.startswith(("unix:", "unix-abstract:")):
        return
    if "/" in target:
        target = target.rpartition("/")[2]
    elif target.startswith(_RESOLVERS):
        target = target.partition(":")[2]
    for part in target.split(","):
        if address := url_address(part, {"": 443}):
            refusals.check(*address, error)


def patch_channels(module: Any) -> None:
    def error(message: str) -> Any:
        return module._InactiveRpcError(module._RPCState((), (), (), module.grpc.StatusCode.UNAVAILABLE, message))

    def check(method: Any) -> None:
        _check(getattr(method, "_target", b"").decode(), error)

    for kind in (*_KINDS, "SingleThreadedUnaryStream"):
        guard(getattr(module, f"_{kind}MultiCallable", None), ("__call__", "with_call", "future"), check)


def patch_async_channels(module: Any) -> None:
    real_init = module.Channel.__init__

    @replaces(module.Channel, "__init__")
    def init(self: Any, target: Any, *args: Any, **kwargs: Any) -> None:
        real_init(self, target, *args, **kwargs)
        self._decree_target = target.decode() if isinstance(target, bytes) else target

    def error(message: str) -> Any:
        grpc = sys.modules["grpc"]
        return grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), message)

    def check(method: Any) -> None:
        for channel in getattr(method, "_references", ()):
            _check(getattr(channel, "_decree_target", ""), error)

    for kind in _KINDS:
        guard(getattr(module, f"{kind}MultiCallable", None), ("__call__",), check)
