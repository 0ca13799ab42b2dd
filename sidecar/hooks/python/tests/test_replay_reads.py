"""The sidecar's own reads during a replay, which have the replay's time."""

import queue
import time
import uuid
from contextvars import Context, copy_context

import cachetools

from decree_hook.context import run_in
from decree_hook.forks import fork
from support import LOG_TIME, command, in_command, read


def replay_read():
    return command(generator=6, position="read", entropy="ab" * 32)


def test_a_health_check_expires_no_cache_entry():
    sessions = cachetools.TTLCache(10, ttl=30)
    with command(generator=6):
        sessions["ann"] = True
    with replay_read():
        assert time.time() == time.monotonic() == LOG_TIME
        assert len(sessions) == 1
    assert in_command(lambda: "ann" in sessions, generator=6)


def test_background_work_and_work_that_outlives_the_read_have_real_time():
    jobs = queue.Queue()
    with replay_read():
        assert Context().run(time.time) > LOG_TIME
        task = copy_context()
        jobs.put("job")
    assert task.run(time.time) > LOG_TIME
    assert Context().run(lambda: jobs.get() and time.time()) > LOG_TIME


def test_the_read_does_not_end_a_serial_command():
    with command(generator=2) as request, replay_read():
        assert request.in_flight


def test_a_commands_task_keeps_its_values_when_it_takes_the_reads_item():
    def draw(pool):
        pool.get()
        return uuid.uuid4()

    def run(filler):
        pool = queue.Queue()
        with command(generator=6):
            with filler():
                pool.put("buffer")
            return run_in(fork("task", draw), draw, pool)

    assert run(replay_read) == run(read)
