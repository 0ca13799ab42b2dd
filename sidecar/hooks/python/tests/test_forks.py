"""Concurrent work has its own values in generator 2. A change that fails a vector breaks the replay of logs."""

import asyncio
import contextvars
import hashlib
import os
import queue
import random
import sys
import threading
import uuid
from collections.abc import Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

import anyio
import gevent
import pytest
import uvloop

from support import ENTROPY, TIMEOUT, UUIDS, command, in_command


def expected(*path):
    """The first UUID of a descendant. Each step is a stream, or a stream and an index."""
    seed = bytes.fromhex(ENTROPY)
    for step in (*path, "uuid"):
        stream, index = (step, 0) if isinstance(step, str) else step
        seed = hashlib.shake_256(seed + stream.encode() + b"\0" + index.to_bytes(8, "big")).digest(32)
    return str(uuid.UUID(bytes=seed[:16], version=4))


def draw():
    return str(uuid.uuid4())


async def tool():
    return draw()


def report(result, *_):
    result.set_result(draw())


def handle(handler, run=asyncio.run, **arguments):
    async def main():
        with command(**arguments):
            return await handler()

    return run(asyncio.wait_for(main(), TIMEOUT))


def reported(start):
    result = Future()
    start(result)
    return asyncio.wrap_future(result)


def in_copy(function):
    return partial(contextvars.copy_context().run, function)


def job(function):
    return loop().run_in_executor(None, function)


async def in_anyio_group():
    async def member(result):
        report(result)

    async with anyio.create_task_group() as group:
        return await reported(partial(group.start_soon, member))


async def in_greenlet():
    return gevent.spawn(draw).get(timeout=TIMEOUT)


def through_queue(result):
    items = queue.Queue()
    threading.Thread(target=lambda: report(items.get(timeout=TIMEOUT))).start()
    items.put(result)


def as_callback(result):
    done = Future()
    done.set_result(None)
    done.add_done_callback(partial(report, result))


def call_back(loop):
    return asyncio.run_coroutine_threadsafe(tool(), loop).result(TIMEOUT)


def task_in(context: contextvars.Context, coroutine: Coroutine) -> asyncio.Task:
    if sys.version_info < (3, 11):
        # There is no `context` argument yet, and a task copies the context in which it is created.
        return context.run(asyncio.create_task, coroutine)
    return asyncio.create_task(coroutine, context=context)


loop = asyncio.get_running_loop
WORK = {
    "task": (lambda: asyncio.create_task(tool()), ["task/tool"]),
    "task with a context": (lambda: task_in(contextvars.copy_context(), tool()), ["task/tool"]),
    "AnyIO task": (in_anyio_group, ["task/member"]),
    "wait_for": (lambda: asyncio.wait_for(tool(), TIMEOUT), []),
    "job": (lambda: job(draw), ["job/draw"]),
    "job with a context": (lambda: job(in_copy(draw)), ["job/draw"]),
    "to_thread": (lambda: asyncio.create_task(asyncio.to_thread(draw)), ["task/to_thread", "job/draw"]),
    "AnyIO thread": (lambda: anyio.to_thread.run_sync(draw), []),
    "thread": (
        lambda: reported(lambda to: threading.Thread(target=in_copy(report), args=[to]).start()),
        ["thread/report"],
    ),
    "greenlet": (in_greenlet, ["thread/draw"]),
    "timer": (lambda: reported(partial(loop().call_later, 0.001, report)), ["timer/report"]),
    "callback": (lambda: reported(as_callback), ["callback/report"]),
    "item": (lambda: reported(through_queue), ["item/through_queue/Future"]),
    "task of a job": (lambda: asyncio.to_thread(call_back, loop()), ["job/call_back", "task/tool"]),
}


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("name", WORK)
def test_work_matches_the_vector(name, run):
    start, path = WORK[name]

    async def handler():
        return [await start(), draw()]

    assert handle(handler, run, generator=1) == UUIDS
    for generator in (2, 3):
        assert handle(handler, run, generator=generator) == ([expected(*path), UUIDS[0]] if path else UUIDS)


async def in_order(order, start):
    """Starts three tools, which draw in `order`."""
    turns = [Future() for _ in range(4)]

    def take_turn(index):
        values = draw(), random.random(), os.urandom(4)
        turns[order.index(index) + 1].set_result(None)
        return values

    results = asyncio.gather(*[start(turns[order.index(index)], partial(take_turn, index)) for index in range(3)])
    turns[0].set_result(None)
    return await results


async def awaiting(turn, work):
    await asyncio.wrap_future(turn)
    return work()


def blocking(turn, work):
    turn.result(TIMEOUT)
    return work()


SHARED = contextvars.Context()


@pytest.mark.parametrize(
    "start",
    [
        awaiting,
        pytest.param(
            lambda *args: task_in(SHARED, awaiting(*args)),
            marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="tasks cannot share a context yet"),
        ),
        lambda *args: job(in_copy(partial(blocking, *args))),
        partial(anyio.to_thread.run_sync, blocking),
    ],
)
def test_parallel_tools_keep_their_values_in_any_order(start):
    forward, backward = (handle(partial(in_order, order, start)) for order in ([0, 1, 2], [2, 1, 0]))
    assert forward == backward
    assert len({value for values in forward for value in values}) == 9


def test_work_that_only_some_replicas_do_shifts_nothing():
    async def handler():
        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
            await (await anyio.connect_tcp("localhost", server.sockets[0].getsockname()[1])).aclose()
        await asyncio.create_task(asyncio.sleep(0))
        queue.Queue().put(Future())
        return await asyncio.gather(tool(), tool(), job(draw), reported(through_queue))

    paths = ["task/tool", ("task/tool", 1), "job/draw", "item/through_queue/Future"]
    assert handle(handler) == list(map(expected, paths))


@pytest.mark.parametrize("workers", [1, 3])
def test_items_have_the_same_values_with_new_and_old_workers(workers):
    async def main():
        items, tasks, seen = asyncio.Queue(), [], []

        async def work():
            while True:
                report(await items.get())
                await asyncio.sleep(0)

        for _ in range(2):
            with command():
                tasks = tasks or [asyncio.create_task(work()) for _ in range(workers)]
                seen.append(await asyncio.gather(*[reported(items.put_nowait) for _ in range(5)]))
        return seen

    values = [expected(("item/main/Future", index)) for index in range(5)]
    assert asyncio.run(asyncio.wait_for(main(), TIMEOUT)) == [values, values]


def test_collecting_results_leaves_the_collectors_values():
    results = queue.Queue()
    with ThreadPoolExecutor(1) as pool, command():
        pool.submit(results.put, 1)
        results.get(timeout=TIMEOUT)
        assert draw() == UUIDS[0]


def test_an_event_loops_thread_gives_its_first_command_nothing_special():
    own = asyncio.new_event_loop()
    thread = threading.Thread(target=own.run_forever, daemon=True)
    with command():
        thread.start()
        first = call_back(own)
    assert first == in_command(partial(call_back, own)) == expected("task/tool")
    own.call_soon_threadsafe(own.stop)
    thread.join(TIMEOUT)
    own.close()


def test_time_based_uuids_with_a_given_node_are_unique_across_jobs():
    with ThreadPoolExecutor(1) as pool, command():
        assert len({pool.submit(uuid.uuid1, 1, 1).result(TIMEOUT) for _ in range(3)}) == 3


@pytest.mark.skipif(not hasattr(asyncio, "eager_task_factory"), reason="needs Python 3.12")
def test_an_eager_task_has_the_values_of_an_ordinary_one():
    assert handle(lambda: asyncio.eager_task_factory(loop(), tool())) == expected("task/tool")
