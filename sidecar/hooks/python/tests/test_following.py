"""A command's values follow its work, and only its work."""

import asyncio
import contextvars
import os
import queue
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import anyio
import gevent
import pytest
from asgiref.sync import async_to_sync, sync_to_async

from decree_hook.context import GRACE_PERIOD
from support import LOG_TIME, TIMEOUT, command, read

pytestmark = pytest.mark.usefixtures("generator")

FIRST, LATER = 1_700_000_000_123, 1_700_000_500_000


def observe():
    """Returns the log time in milliseconds, or None for the real clock."""
    milliseconds = time.time_ns() // 1_000_000
    return milliseconds if milliseconds <= LATER else None


def requests():
    """A command that starts the worker, then a read, then another command."""
    return [command(), read(), command(milliseconds=LATER)]


def test_a_pool_runs_each_job_for_its_own_request():
    seen = []
    with ThreadPoolExecutor(1) as pool:
        for request in requests():
            with request:
                seen.append(pool.submit(observe).result(TIMEOUT))
        seen.append(pool.submit(observe).result(TIMEOUT))
    assert seen == [FIRST, None, LATER, None]


@pytest.mark.parametrize(
    "offload",
    [
        asyncio.to_thread,
        anyio.to_thread.run_sync,
        lambda function: asyncio.get_running_loop().run_in_executor(None, function),
        lambda function: sync_to_async(function)(),
        lambda function: sync_to_async(async_to_sync(sync_to_async(function)))(),
    ],
)
def test_work_is_followed_from_a_task_into_a_thread(offload):
    async def main():
        seen = []
        for request in requests():
            with request:
                seen.append(await asyncio.wait_for(offload(observe), TIMEOUT))
        return seen

    assert asyncio.run(main()) == [FIRST, None, LATER]


def test_a_greenlet_inherits_the_command():
    with command():
        assert gevent.spawn(observe).get(timeout=TIMEOUT) == FIRST


@pytest.mark.parametrize("kind", [queue.Queue, queue.SimpleQueue, queue.PriorityQueue])
def test_a_writer_thread_adopts_the_request_of_each_item(kind):
    jobs, seen = kind(), []

    def write():
        for _ in range(3):
            jobs.get(timeout=TIMEOUT).set_result(observe())

    for request in requests():
        with request:
            if not seen:
                threading.Thread(target=write).start()
            result = Future()
            jobs.put(result)
            seen.append(result.result(TIMEOUT))
    assert seen == [FIRST, None, LATER]


def asyncio_channel(kind=asyncio.Queue):
    jobs = kind()
    return jobs.put, jobs.get


def timed_channel():
    jobs = asyncio.Queue()
    return jobs.put, lambda: asyncio.wait_for(jobs.get(), TIMEOUT)


def memory_channel(size):
    send, receive = anyio.create_memory_object_stream(size)
    return send.send, receive.receive


@pytest.mark.parametrize(
    "channel", [asyncio_channel, timed_channel, lambda: memory_channel(0), lambda: memory_channel(5)]
)
def test_a_session_task_adopts_the_request_of_each_item(channel):
    async def main():
        (send, receive), seen, task = channel(), [], None

        async def session():
            for _ in range(3):
                (await receive()).set_result(observe())

        for request in requests():
            with request:
                task = task or asyncio.create_task(session())
                result = asyncio.Future()
                await send(result)
                seen.append(await asyncio.wait_for(result, TIMEOUT))
        return seen

    assert asyncio.run(main()) == [FIRST, None, LATER]


def test_a_subscriber_does_not_adopt_the_command_that_published():
    events = queue.Queue()
    with command():
        events.put("changed")
    with read():
        assert (events.get_nowait(), observe()) == ("changed", None)


@pytest.mark.parametrize("kind", [queue.Queue, queue.LifoQueue, queue.SimpleQueue])
def test_a_pooled_connection_carries_no_request(kind):
    pool = kind()
    pool.put("connection")

    def borrow():
        connection = pool.get_nowait()
        seen = observe()
        pool.put(connection)
        return seen

    with read():
        borrow()
    with command():
        background = contextvars.copy_context()
    assert background.run(borrow) == FIRST
    assert contextvars.Context().run(borrow) is None


def test_a_queue_still_shows_its_items_and_forgets_cleared_ones():
    jobs = queue.Queue()
    with command():
        jobs.put("job")
    assert list(jobs.queue) == ["job"]
    jobs.queue.clear()
    with read():
        jobs.put("job")
    assert contextvars.Context().run(lambda: (jobs.get_nowait(), observe())) == ("job", None)


def test_background_work_keeps_the_command_only_for_the_grace_period(pass_time):
    with command():
        background = contextvars.copy_context()
        pass_time(100 * GRACE_PERIOD)
        assert time.time() == LOG_TIME
    with command(milliseconds=LATER):
        pass_time(GRACE_PERIOD - 1)
    assert background.run(observe) == FIRST
    pass_time(2)
    assert background.run(observe) is None


def test_a_backlog_extends_the_grace_period_once(pass_time):
    jobs, worker, seen = queue.Queue(), contextvars.Context(), []
    with command():
        jobs.put("job")
    for _ in range(2):
        pass_time(2 * GRACE_PERIOD)
        worker.run(jobs.get_nowait)
        seen.append(worker.run(observe))
        worker.run(jobs.put, "job")
    assert seen == [FIRST, None]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_leaves_the_command():
    with command():
        child = os.fork()
        if child == 0:
            os._exit(0 if observe() is None else 1)
    assert os.waitpid(child, 0)[1] == 0


def test_a_reads_callback_gets_no_values_of_the_command_that_completes_the_future() -> None:
    future: Future[None] = Future()
    times: list[float] = []
    with read():
        future.add_done_callback(lambda _: times.append(time.time()))
    with command():
        future.set_result(None)
    assert times[0] > LOG_TIME + 1
