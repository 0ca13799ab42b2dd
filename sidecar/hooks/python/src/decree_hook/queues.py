"""Follows a request's work through queues: a worker adopts the scope of the item that it takes.

Queues also hold things other than work, such as pooled connections, replies and events for subscribers.
Taking one of those must not move the taker to another request. `_sender` and `_adopt` tell the two apart.
"""

from __future__ import annotations

import sys
from types import CoroutineType

from .context import Scope, capture, command_scope, current, end_job, stream
from .forks import has_forks
from .patching import replaces
from .threads import NEW_THREAD
from .waits import patch_wait

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


# Their queues hold a job whose sender waits for it, or a connection. An item in them has no entropy of its own.
_POOLS = ("anyio._backends.", "sqlalchemy.")


def _creator() -> str | None:
    """Names the function that is constructing a queue. Items for other queues then do not shift this one's entropy."""
    frame = sys._getframe(1).f_back
    if frame is None or f"{frame.f_globals.get('__name__')}.".startswith(_POOLS):
        return None
    return frame.f_code.co_name


def _patch_constructor(cls: Any) -> None:
    real_init = cls.__init__

    @replaces(cls, "__init__")
    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        real_init(self, *args, **kwargs)
        self._decree_creator = _creator()


def _sender(queue: object, item: object) -> Scope | None:
    """Returns the scope that travels with an item. What a request returns to a pool carries none."""
    scope = capture()
    if scope is None:
        return None
    creator = getattr(queue, "_decree_creator", "")
    if has_forks(scope) and creator is not None:
        scope.entropy = scope.entropy.fork(f"item/{creator}/{type(item).__name__}")
    return None if _identity(queue, scope) in scope.request.borrowed_from else scope


def _adopt(queue: object, sender: Scope | None, item: object) -> None:
    """Moves the caller to the sender's request, if the caller is a worker of this queue."""
    scope = current.get()
    if scope is not None and scope.source is NEW_THREAD:
        end_job()
    if scope is not None and sender is not None and sender.request is scope.request and has_forks(scope):
        _adopt_within_command(queue, scope, sender)
    elif scope is None or scope.source is queue:
        if sender is not scope:
            current.set(sender and sender.resumed(queue))
    elif sender is not None and _is_worker(queue, scope, sender, item):
        # A long-lived worker still has the scope of the request that happened to start it.
        current.set(sender.resumed(queue))
    elif sender is None and scope.works_on is queue and _has_only_mark(scope):
        current.set(None)
    else:
        _borrow(queue, scope)


def _has_only_mark(scope: Scope) -> bool:
    return scope.request.capabilities.lasting_marks and command_scope() is None


def _is_worker(queue: object, scope: Scope, sender: Scope, item: object) -> bool:
    """Returns whether code in `scope` takes another request's item in order to work on it."""
    own, other = scope.request, sender.request
    if scope.source is NEW_THREAD or not own.in_flight:
        return True
    if own.is_replay_read or other.is_replay_read:
        return False
    if not own.may_overlap:
        return False
    if other.is_command:
        is_concurrent = other.ended > own.began
    else:
        is_concurrent = own.capabilities.lasting_marks and scope.works_on is queue
    if not is_concurrent:
        return False
    # In serial delivery, a worker is recognized by outliving its command. With overlap, that command may still run.
    is_handler = scope.entropy is own.entropy and not own.responded
    is_connection = type(item) is not CoroutineType and any(hasattr(type(item), name) for name in ("close", "aclose"))
    return not (is_handler or is_connection or getattr(queue, "_decree_creator", "") is None)


def _identity(queue: object, scope: Scope) -> object:
    """Whether a new queue gets the address of a freed one depends on what overlapping commands allocate."""
    return queue if scope.request.may_overlap else id(queue)


def _borrow(queue: object, scope: Scope) -> None:
    identity = _identity(queue, scope)
    if identity not in scope.request.borrowed_from:
        scope.request.borrowed_from = (identity, *scope.request.borrowed_from[:15])


def _adopt_within_command(queue: object, scope: Scope, sender: Scope) -> None:
    """An item has the same values whichever worker takes it. Collecting results from one's own work changes nothing."""
    is_result = sender.entropy.descends_from(stream(scope))
    is_pooled = getattr(queue, "_decree_creator", "") is None and scope.source is not NEW_THREAD
    if (is_result or is_pooled) and scope.source is not queue and scope.works_on is not queue:
        _borrow(queue, scope)
        return
    # While the command runs, a task may only be borrowing from a pool that other requests also fill.
    adopted = sender.resumed(queue if scope.source is NEW_THREAD or not scope.request.in_flight else scope.source)
    adopted.works_on = queue
    current.set(adopted)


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
        senders.setdefault(id(item), []).append(_sender(self, item))

    @replaces(cls, "_get")
    def get(self: Any) -> Any:
        item = real_get(self)
        waiting = self._decree_senders.pop(id(item), None) if self._decree_senders else None
        _adopt(self, waiting.pop(0) if waiting else None, item)
        if waiting:
            self._decree_senders[id(item)] = waiting  # The same object is in the queue more than once.
        return item


class _Envelope:
    """An item and its sender's scope, in a queue whose storage programs do not see."""

    __slots__ = ("item", "sender")

    def __init__(self, item: object, sender: Scope) -> None:
        self.item, self.sender = item, sender


def _wrap(queue: object, item: object) -> object:
    sender = None if type(item) is _Envelope else _sender(queue, item)
    return item if sender is None else _Envelope(item, sender)


def _unwrap(queue: object, item: object) -> object:
    if type(item) is _Envelope:
        _adopt(queue, item.sender, item.item)
        return item.item
    _adopt(queue, None, item)
    return item


def patch_queue(module: Any) -> None:
    # A `LifoQueue` is nearly always a pool, and is left alone.
    _patch_constructor(module.Queue)
    _patch_storage(module.Queue)
    _patch_storage(module.PriorityQueue)
    patch_wait(module.Queue, "get", 2, error=module.Empty)
    patch_wait(module.Queue, "put", 3, error=module.Full)
    base = module.SimpleQueue

    class SimpleQueue(base):  # type: ignore[misc, valid-type]
        __slots__ = ("_decree_creator",)
        __module__, __qualname__, __doc__ = "queue", "SimpleQueue", base.__doc__

        def __init__(self) -> None:
            self._decree_creator = _creator()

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
    _patch_constructor(module.Queue)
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
