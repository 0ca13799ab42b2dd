"""The monotonic clock of generator 5. The durations are a stored format."""

import asyncio
import pickle
import queue
import sched
import socket
import threading
import time
from contextlib import suppress

import anyio
import cachetools
import cachetools.func
import pytest
import uvloop

from decree_hook import clock, monotonic, polling
from decree_hook.clock import real_time
from support import LOG_TIME, TIMEOUT, command, in_command, read

LOG_MS = 1_700_000_000_123
LOG_NS = LOG_MS * 1_000_000

on_each_loop = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


@pytest.fixture(autouse=True)
def _generator_5(monkeypatch):
    monkeypatch.setattr("support.GENERATOR", 5)


@pytest.fixture
def system(monkeypatch):
    """Stops the system's clocks at the log time, and returns a function that moves them forward by some seconds."""
    elapsed = [0]
    monkeypatch.setattr(real_time, "monotonic_ns", lambda: 777 + elapsed[0])
    monkeypatch.setattr(real_time, "time_ns", lambda: LOG_NS + elapsed[0])
    return lambda seconds: elapsed.__setitem__(0, elapsed[0] + round(seconds * 1e9))


def after(seconds):
    return command(milliseconds=LOG_MS + seconds * 1000)


def evaluate_in(module, expression):
    return eval(expression, {"__name__": module, "time": time})


def is_system_clock(function):
    return real_time.monotonic() <= function() <= real_time.monotonic()


def test_every_monotonic_clock_shows_the_log_time():
    assert in_command(lambda: time.perf_counter()) == LOG_TIME
    assert in_command(lambda: time.perf_counter_ns()) == LOG_NS
    with command():
        assert time.monotonic() == time.clock_gettime(time.CLOCK_MONOTONIC) == LOG_TIME
        assert time.monotonic_ns() == time.clock_gettime_ns(time.CLOCK_MONOTONIC) == LOG_NS
        assert time.clock_gettime(time.CLOCK_REALTIME) == LOG_TIME


@pytest.mark.parametrize("version", [1, 2, 3, 4])
def test_earlier_generators_keep_the_system_clock(version):
    with command(generator=version):
        assert is_system_clock(lambda: time.monotonic())
        assert is_system_clock(lambda: time.perf_counter())
    with read():
        assert is_system_clock(lambda: time.monotonic())


def test_the_clock_does_not_go_back_with_the_generator(system):
    in_command(lambda: None)
    with command(generator=4):
        system(3)
        assert time.monotonic_ns() == LOG_NS + 3_000_000_000


@pytest.mark.parametrize("module", ["threading", "asyncio.base_events", "urllib3.util.timeout", "opentelemetry.sdk"])
def test_infrastructure_keeps_the_system_clock(module):
    for request in (command, read):
        with request():
            assert is_system_clock(lambda: evaluate_in(module, "time.monotonic()"))
            assert is_system_clock(lambda: evaluate_in(module, "time.perf_counter()"))


def test_a_duration_is_the_sum_of_the_long_waits_and_never_zero(monkeypatch):
    monkeypatch.setattr(real_time, "sleep", lambda _seconds: None)
    with command():
        start = time.perf_counter_ns()
        time.sleep(0.01)
        evaluate_in("lazy_library", "time.perf_counter()")
        assert time.perf_counter_ns() - start == 1000
        time.sleep(3)
        assert time.perf_counter_ns() - start == 3_000_002_000
        assert time.monotonic_ns() == time.time_ns() == LOG_NS + 3_000_000_000


def test_a_cache_expires_by_log_time_however_fast_the_commands_arrive():
    codes = cachetools.TTLCache(10, ttl=60)
    with after(0):
        codes["a"] = 1
    with after(59):
        assert "a" in codes
    with after(60):
        assert "a" not in codes


def test_a_cache_from_a_snapshot_keeps_its_deadlines(monkeypatch):
    codes = cachetools.TTLCache(10, ttl=60)
    with after(0):
        codes["a"] = 1
    monkeypatch.setattr(monotonic, "_offset", None)
    with command(position="load"):
        restored = pickle.loads(pickle.dumps(codes))
    with after(59):
        assert "a" in restored
    with after(60):
        assert "a" not in restored


def test_a_memoized_function_runs_again_by_log_time():
    cached_time = cachetools.func.ttl_cache(ttl=60)(time.time)
    times = []
    for seconds in (0, 30, 61):
        with after(seconds):
            times.append(cached_time())
    assert times == [LOG_TIME, LOG_TIME, LOG_TIME + 61]


def test_a_read_sees_an_entry_expire_without_another_command(system):
    codes = cachetools.TTLCache(10, ttl=60)
    with command():
        codes["a"] = 1
    with read():
        system(59)
        assert "a" in codes
        system(2)
        assert "a" not in codes


def test_a_read_after_a_replay_sees_only_entries_that_are_still_valid(system):
    codes = cachetools.TTLCache(10, ttl=60)
    system(100)
    for seconds in (0, 50):
        with after(seconds):
            codes[seconds] = 1
    with read():
        assert list(codes) == [50]


def test_a_read_is_never_earlier_than_a_command(system):
    with after(5):
        stored = time.monotonic()
    with read():
        assert time.monotonic() == stored


def test_what_start_up_cached_has_expired_in_a_new_and_in_a_replaying_process(monkeypatch):
    for milliseconds in (real_time.time_ns() // 1_000_000, LOG_MS):
        monkeypatch.setattr(monotonic, "_offset", None)
        codes = cachetools.TTLCache(10, ttl=3600)
        codes["a"] = 1
        with command(milliseconds=milliseconds):
            assert "a" not in codes


def test_a_busy_loop_ends_after_a_fixed_number_of_reads_and_leaves_the_wall_clock():
    with command():
        reads = 1
        while time.monotonic_ns() < LOG_NS + 50_000_000:
            reads += 1
        assert (reads, time.time()) == (15_000, LOG_TIME)


def test_a_loop_with_short_sleeps_ends(monkeypatch):
    monkeypatch.setattr(real_time, "sleep", lambda _seconds: None)
    with command():
        deadline = time.monotonic() + 0.2
        sleeps = 0
        while time.monotonic() < deadline:
            time.sleep(0.05)
            sleeps += 1
    assert sleeps == 41


def test_a_loop_that_blocks_on_a_socket_ends_with_one_warning(system, capsys):
    reader, writer = socket.socketpair()
    reader.settimeout(0.001)
    with reader, writer, command():
        deadline = time.monotonic() + 35
        rounds = 0
        while time.monotonic() < deadline:
            with suppress(socket.timeout):
                reader.recv(1)
            system(0.5)
            rounds += 1
    assert rounds == 70
    assert capsys.readouterr().err.count("command 7 has polled the monotonic clock for 30 s") == 1


def test_measuring_slow_calls_is_not_taken_for_a_loop(system):
    with command():
        for _ in range(polling.MAX_STALL // polling.MAX_GAP):
            assert time.monotonic() == LOG_TIME
            system(120)
        assert time.monotonic() == LOG_TIME


def test_the_timeouts_of_locks_and_queues_expire():
    condition = threading.Condition()
    with command(), condition:
        assert not condition.wait_for(lambda: False, 0.01)
        with pytest.raises(queue.Empty):
            queue.Queue().get(timeout=0.01)
        assert time.monotonic() == LOG_TIME


def test_a_scheduler_runs_an_event_at_the_deadline_of_a_command():
    scheduler = sched.scheduler()
    times = []
    with command():
        scheduler.enterabs(time.monotonic() + 0.5, 1, lambda: times.append(time.monotonic()))
        scheduler.run()
    assert times == [LOG_TIME + 0.5]


async def call_at(deadline):
    loop = asyncio.get_running_loop()
    due = loop.create_future()
    loop.call_at(deadline, due.set_result, None)
    await due


async def timeout_at(deadline):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout_at(deadline):
            await asyncio.Event().wait()


async def reschedule(deadline):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as timeout:
            timeout.reschedule(deadline)
            await asyncio.Event().wait()


async def cancel_scope(deadline):
    with anyio.CancelScope(deadline=deadline):
        await anyio.sleep_forever()


async def move_cancel_scope(deadline):
    with anyio.CancelScope() as scope:
        scope.deadline = deadline
        await anyio.sleep_forever()


WAITS = [call_at, timeout_at, reschedule, cancel_scope, move_cancel_scope, anyio.sleep_until]


@on_each_loop
@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("request_", [command, read])
def test_an_event_loop_waits_for_a_deadline_of_the_application(run, wait, request_):
    async def main():
        near = asyncio.ensure_future(wait(time.monotonic() + 0.01))
        far = asyncio.ensure_future(wait(time.monotonic() + 3600))
        await asyncio.wait_for(near, TIMEOUT)
        assert not far.done()
        far.cancel()

    in_command(lambda: None)
    with request_():
        run(main())


@on_each_loop
@pytest.mark.parametrize("wait", [timeout_at, anyio.sleep_until])
def test_the_clock_shows_a_deadline_that_has_expired(run, wait, monkeypatch):
    monkeypatch.setattr(clock, "SHORT_WAIT", 0)

    async def main():
        await wait(time.monotonic() + 0.01)
        return time.monotonic_ns()

    with command():
        assert run(main()) == LOG_NS + 10_000_000


@on_each_loop
def test_the_application_waits_for_a_deadline_of_the_event_loop(run, monkeypatch):
    monkeypatch.setattr(clock, "SHORT_WAIT", 0)

    async def main():
        deadline = asyncio.get_running_loop().time() + 0.025
        sleeps = 0
        while time.monotonic() < deadline:
            await asyncio.sleep(0.01)
            sleeps += 1
        return sleeps

    with command():
        assert run(main()) == 3


@on_each_loop
def test_the_deadline_of_a_timer_is_on_the_clock_of_its_caller(run):
    async def main():
        loop = asyncio.get_running_loop()
        timer = loop.call_later(1e6, print)
        async with asyncio.timeout(1e6) as timeout:
            return [round((deadline - loop.time()) / 1e6) for deadline in (timer.when(), timeout.when())]

    with command():
        assert run(main()) == [1, 1]


def test_a_deadline_from_the_clock_of_anyio_stays_valid():
    async def main():
        await asyncio.wait_for(cancel_scope(anyio.current_time() + 0.01), TIMEOUT)
        assert is_system_clock(anyio.current_time)

    with command():
        asyncio.run(main())
