"""A client's read has a wall clock that lags, but is never before its floor."""

import datetime
import threading
import time

from decree_hook import identity, servers
from decree_hook.clock import real_time
from decree_hook.context import Request
from support import TOKEN, handling

FUTURE = 4_000_000_000


def test_every_wall_clock_stays_at_the_floor():
    with handling(f"{TOKEN} clock {FUTURE * 1000} 50"):
        assert time.time() == FUTURE
        assert time.time_ns() == FUTURE * 10**9
        assert datetime.datetime.now(datetime.timezone.utc).timestamp() == FUTURE
        assert datetime.date.today().year == time.gmtime().tm_year == 2096


def test_the_clock_lags_and_advances_above_the_floor():
    with handling(f"{TOKEN} clock 0 1000"):
        before = real_time.time_ns()
        shown = time.time_ns()
        assert before <= shown + 10**9 <= real_time.time_ns()


def test_work_that_outlasts_the_read_has_the_real_clock():
    has_ended, times = threading.Event(), []
    with handling(f"{TOKEN} clock {FUTURE * 1000} 50"):
        thread = threading.Thread(target=lambda: (has_ended.wait(), times.append(time.time())))
        thread.start()
    has_ended.set()
    thread.join()
    assert times[0] < FUTURE


def test_the_clock_needs_the_token_and_can_name_the_process():
    with handling(f"{'0' * 64} clock {FUTURE * 1000} 50"):
        assert time.time() < FUTURE
    assert isinstance(servers.begin([f"{TOKEN} clock 0 50 {identity.own()}"], "GET", "/"), Request)
    assert servers.begin([f"{TOKEN} clock 0 50 1-1-other"], "GET", "/").status == 503
