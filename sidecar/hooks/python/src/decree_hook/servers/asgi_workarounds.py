"""Avoids two behaviours of ASGI servers that would lose a held command, or keep a handler from ending.

Each function wraps an application that runs in its request's scope. Only commands with a handler are affected.
"""

from __future__ import annotations

import sys

from ..context import current, note_failure, run_in

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any

    Application = Callable[..., Awaitable[Any]]


def _has_handler() -> bool:
    scope = current.get()
    return scope is not None and scope.request.handler is not None


def keep_connection_after_failure(application: Application) -> Application:
    """Uvicorn closes the connection if the application raises an exception after a complete response.

    The next command may be held on that connection. It would then run, but lose its body or its response.
    """

    async def guarded(connection: dict[str, Any], receive: Any, send: Any) -> Any:
        is_complete = False

        async def watched(message: dict[str, Any]) -> None:
            nonlocal is_complete
            await send(message)
            if message.get("type") == "http.response.body" and not message.get("more_body"):
                is_complete = True

        try:
            return await application(connection, receive, watched)
        except Exception as error:
            if not is_complete:
                raise
            note_failure()
            logger = sys.modules["logging"].getLogger("uvicorn.error")
            run_in(None, logger.error, "Exception in ASGI application\n", exc_info=error)

    def call(connection: dict[str, Any], receive: Any, send: Any) -> Awaitable[Any]:
        return (guarded if _has_handler() else application)(connection, receive, send)

    return call


def lift_queue_limit(application: Application) -> Application:
    """Hypercorn's last `send` adds a message to the bounded queue behind `receive`.

    If an unread body has filled that queue, the call never returns. The sidecar limits the size of a command's body.
    """

    def call(connection: dict[str, Any], receive: Any, *args: Any) -> Awaitable[Any]:
        if _has_handler():
            queue: Any = getattr(receive, "__self__", None)
            if hasattr(queue, "_putters"):  # asyncio
                queue._maxsize = 0
                queue._wakeup_next(queue._putters)
            elif hasattr(getattr(queue, "_state", None), "max_buffer_size"):  # Trio
                queue._state.max_buffer_size = float("inf")
        return application(connection, receive, *args)

    return call
