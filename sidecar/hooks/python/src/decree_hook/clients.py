"""Keeps what HTTP clients do only when they are new or busy from shifting a command's values."""

from __future__ import annotations

from .context import command_scope, run_in
from .patching import replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def patch_aiohttp_pool(module: Any) -> None:
    """Keeps the pool out of the command. Depending on other requests, it shuffles its waiters and starts a timer."""

    def exempt(name: str) -> None:
        original = getattr(module.BaseConnector, name)

        @replaces(module.BaseConnector, name)
        def method(*args: Any, **kwargs: Any) -> Any:
            return run_in(None, original, *args, **kwargs)

    for name in ("_release", "_release_waiter"):
        if hasattr(module.BaseConnector, name):
            exempt(name)


def patch_model_client(module: Any) -> None:
    """Makes the first call of an asynchronous OpenAI or Anthropic client run like the later ones.

    The first call waits for a thread that identifies the platform. Meanwhile the command's other tasks would draw
    values, and so get other ones than in a replica whose client a read has already used.
    """
    real_asyncify: Any = getattr(module, "asyncify", None)
    if real_asyncify is None or not hasattr(module, "get_platform"):
        return

    async def get_platform() -> Any:
        return run_in(None, module.get_platform)

    @replaces(module, "asyncify")
    def asyncify(function: Any, *args: Any, **kwargs: Any) -> Any:
        if function is module.get_platform and command_scope() is not None:
            return get_platform
        return real_asyncify(function, *args, **kwargs)
