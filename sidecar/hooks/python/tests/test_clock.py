import asyncio
import concurrent.futures
import datetime as dt
import logging
import pickle
import queue
import select
import subprocess
import sys
import threading
import time
from contextlib import suppress

import anyio
import pytest
import uvloop

from support import LOG_TIME, TIMEOUT, command, read

pytestmark = pytest.mark.usefixtures("generator")

LOG_NS = 1_700_000_000_123_000_000


def elapsed_ms():
    return (time.time_ns() - LOG_NS) / 1e6


def test_every_wall_clock_shows_the_log_time():
    local = time.localtime(LOG_TIME)
    utc = dt.datetime(2023, 11, 14, 22, 13, 20, 123000)
    with command():
        assert time.time() == time.clock_gettime(time.CLOCK_REALTIME) == LOG_TIME
        assert time.time_ns() == time.clock_gettime_ns(time.CLOCK_REALTIME) == LOG_NS
        assert time.gmtime() == time.gmtime(None) == time.gmtime(LOG_TIME)
        assert time.localtime() == local
        assert time.ctime() == time.asctime() == time.asctime(local)
        assert time.strftime("%c") == time.strftime("%c", local)
        assert dt.datetime.utcnow() == utc
        assert dt.datetime.now(tz=dt.timezone.utc) == utc.replace(tzinfo=dt.timezone.utc)
        assert dt.datetime.now() == dt.datetime.today() == dt.datetime.fromtimestamp(LOG_TIME)
        assert dt.date.today() == dt.date.fromtimestamp(LOG_TIME)


def test_reads_and_monotonic_clocks_are_real():
    with read():
        assert time.time() > LOG_TIME + 1000
        assert dt.date.today().year > 2023
    before = time.monotonic_ns()
    with command():
        assert before <= time.clock_gettime_ns(time.CLOCK_MONOTONIC) <= time.monotonic_ns()


def test_datetime_keeps_its_types():
    class Moment(dt.datetime):
        pass

    with command():
        assert type(dt.datetime.now()) is sys.modules["_datetime"].datetime
        assert type(Moment.now()) is type(Moment.today()) is Moment


def test_a_replaced_builtin_does_not_bind_as_a_method():
    class Holder:
        clock = time.time
        converter = time.gmtime

    with command():
        assert Holder().clock() == LOG_TIME
        assert Holder().converter(0).tm_year == 1970
        assert "2023" in logging.Formatter("%(asctime)s").format(logging.makeLogRecord({}))


@pytest.mark.parametrize("function", [time.time, dt.datetime.now, dt.date.today])
def test_a_pickled_function_does_not_refer_to_the_hook(function):
    assert b"decree" not in pickle.dumps(function)
    assert pickle.loads(pickle.dumps(function)) == function


def test_a_busy_loop_ends_after_a_fixed_number_of_reads():
    with command():
        reads = 1
        while elapsed_ms() < 2000:
            reads += 1
    assert reads == 10_000 + 2000


def join_a_blocked_thread():
    release = threading.Event()
    thread = threading.Thread(target=release.wait, args=(TIMEOUT,))
    thread.start()
    thread.join(0.003)
    release.set()


@pytest.mark.parametrize(
    "wait",
    [
        lambda: time.sleep(0.003),
        lambda: threading.Event().wait(0.003),
        lambda: threading.Semaphore(0).acquire(timeout=0.003),
        lambda: queue.Queue().get(timeout=0.003),
        lambda: queue.SimpleQueue().get(True, 0.003),
        lambda: concurrent.futures.Future().result(0.003),
        lambda: select.select([], [], [], 0.003),
        join_a_blocked_thread,
    ],
)
def test_an_expired_wait_advances_the_clock_by_its_nominal_duration(wait):
    with command():
        with suppress(queue.Empty, concurrent.futures.TimeoutError):
            wait()
        assert elapsed_ms() == 3


def test_a_wait_that_does_not_expire_leaves_the_clock():
    event = threading.Event()
    with command():
        threading.Timer(0.003, event.set).start()
        assert event.wait(TIMEOUT)
        assert subprocess.Popen(["sleep", "0.01"]).wait(TIMEOUT) == 0
        assert elapsed_ms() == 0


async def move_on():
    with anyio.move_on_after(0.003):
        await anyio.sleep_forever()


async def fail():
    with anyio.fail_after(0.003):
        await anyio.sleep_forever()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize(
    "wait",
    [
        lambda: asyncio.sleep(0.003),
        lambda: anyio.sleep(0.003),
        lambda: asyncio.wait_for(asyncio.Event().wait(), 0.003),
        lambda: asyncio.wait([asyncio.Future()], timeout=0.003),
        move_on,
        fail,
    ],
)
def test_an_expired_asynchronous_wait_advances_the_clock(run, wait):
    async def main():
        with command():
            with suppress(TimeoutError, asyncio.TimeoutError):
                await wait()
            return elapsed_ms()

    assert run(main()) == 3


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_timer_fires_at_its_nominal_time(run):
    async def main():
        fired = asyncio.Future()
        with command():
            asyncio.get_running_loop().call_later(0.003, lambda: fired.set_result(elapsed_ms()))
            return await asyncio.wait_for(fired, TIMEOUT)

    assert run(main()) == 3


def test_a_background_sleeper_does_not_move_the_handlers_clock():
    async def main():
        ticks = asyncio.Queue()

        async def tick():
            for _ in range(30):
                await asyncio.sleep(0.001)
                ticks.put_nowait(True)

        with command():
            background, seen = asyncio.create_task(tick()), set()
            for _ in range(30):
                await asyncio.wait_for(ticks.get(), TIMEOUT)
                seen.add(elapsed_ms())
            await background
            return seen

    assert asyncio.run(main()) == {0}


def test_a_loop_that_sleeps_in_other_tasks_ends():
    async def main():
        with command():
            rounds = 0
            while elapsed_ms() < 5:
                await asyncio.gather(asyncio.sleep(0.001))
                rounds += 1
            return rounds

    assert asyncio.run(main()) == 10 + 5
