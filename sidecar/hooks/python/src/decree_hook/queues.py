"""Follows a request's work through queues: a worker adopts the scope of the item that it takes.

Queues also hold things other than work, such as pooled connections, replies and events for subscribers.
Taking one of those must not move the taker to another request. `_sender` and `_adopt` tell the two apart.
"""

from __future__ import annotations

import sys

from .context import Scope, capture, current
from .patching import replaces
from .threads import NEW_THREAD
from .waits import patch_wait

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def _sender(queue: object) -> Scope | None:
    """Returns the scope that travels with an item. What a request returns to a pool carries none."""
    scope = capture()
    return None if scope is None or id(queue) in scope.request.borrowed_from else scope


def _adopt(queue: object, sender: Scope | None) -> None:
    """Moves the caller to the sender's request, if the caller is a worker of this queue."""
    scope = current.get()
    if scope is None or scope.source is queue:
        if sender is not scope:
            current.set(sender and sender.resumed(queue))
    elif sender is not None and (scope.source is NEW_THREAD or not scope.request.in_flight):
        # A long-lived worker still has the scope of the request that happened to start it.
        current.set(sender.resumed(queue))
    elif id(queue) not in scope.request.borrowed_from:
        scope.request.borrowed_from = (id(queue), *scope.request.borrowed_from[:15])


def _patch_storage(cls: Any) -> None:
    """Records senders beside the items, which programs compare and inspect in place.

    `_put` and `_get` run in the caller's context, and under the queue's lock if it has one.
    """
    real_put, real_get = cls._put, cls._get
    cls._decree_senders = None

    @replaces(cls, "_put")
    def put(self: Any, item: object) -> None:
        senders = self._decree_senders
        # Programs also empty a queue by clearing its storage.
        if senders is None or (senders and not (self._qsize() if hasattr(self, "_qsize") else self.qsize())):
            senders = self._decree_senders = {}
        real_put(self, item)
        senders.setdefault(id(item), []).append(_sender(self))

    @replaces(cls, "_get")
    def get(self: Any) -> Any:
        item = real_get(self)
        waiting = self._decree_senders.pop(id(item), None) if self._decree_senders else None
        _adopt(self, waiting.pop(0) if waiting else None)
        if waiting:
            self._decree_senders[id(item)] = waiting  # The same object is in the queue more than once.
        return item


class _Envelope:
    """An item and its sender's scope, in a queue whose storage programs do not see."""

    __slots__ = ("item", "sender")

    def __init__(self, item: object, sender: Scope) -> None:
        self.item, self.sender = item, sender


def _wrap(queue: object, item: object) -> object:
    sender = None if type(item) is _Envelope else _sender(queue)
    return item if sender is None else _Envelope(item, sender)


def _unwrap(queue: object, item: object) -> object:
    if type(item) is _Envelope:
        _adopt(queue, item.sender)
        return item.item
    _adopt(queue, None)
    return item


def patch_queue(module: Any) -> None:
    # A `LifoQueue` is nearly always a pool, and is left alone.
    _patch_storage(module.Queue)
    _patch_storage(module.PriorityQueue)
    patch_wait(module.Queue, "get", 2, error=module.Empty)
    patch_wait(module.Queue, "put", 3, error=module.Full)
    base = module.SimpleQueue

    class SimpleQueue(base):  # type: ignore[misc, valid-type]
        __slots__ = ()
        __module__, __qualname__, __doc__ = "queue", "SimpleQueue", base.__doc__

        def put(self, item: object, block: bool = True, timeout: float | None = None) -> None:
            base.put(self, _wrap(self, item))

        def put_nowait(self, item: object) -> None:
            base.put(self, _wrap(self, item))

        def get(self, block: bool = True, timeout: float | None = None) -> object:
            return _unwrap(self, base.get(self, block, timeout))

        def get_nowait(self) -> object:
            return _unwrap(self, base.get(self, False))

    patch_wait(SimpleQueue, "get", 2, error=module.Empty)
    module.SimpleQueue = SimpleQueue


def patch_asyncio_queues(module: Any) -> None:
    _patch_storage(module.Queue)
    _patch_storage(module.PriorityQueue)


def patch_memory_streams(module: Any) -> None:
    sending, receiving = module.MemoryObjectSendStream, module.MemoryObjectReceiveStream
    real_send, real_send_nowait = sending.send, sending.send_nowait
    real_receive, real_receive_nowait = receiving.receive, receiving.receive_nowait

    @replaces(sending, "send")
    async def send(self: Any, item: object) -> None:
        await real_send(self, _wrap(self._state, item))

    @replaces(sending, "send_nowait")
    def send_nowait(self: Any, item: object) -> Any:
        return real_send_nowait(self, _wrap(self._state, item))

    @replaces(receiving, "receive_nowait")
    def receive_nowait(self: Any) -> object:
        item = real_receive_nowait(self)
        # `receive` tries this method first, and each item must be unwrapped exactly once.
        return item if sys._getframe(1).f_code is real_receive.__code__ else _unwrap(self._state, item)

    @replaces(receiving, "receive")
    async def receive(self: Any) -> object:
        return _unwrap(self._state, await real_receive(self))
