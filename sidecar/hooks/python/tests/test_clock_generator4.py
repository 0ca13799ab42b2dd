"""Generator 4's clock. The durations are a stored format."""

import asyncio
import time
from urllib.request import urlopen

import pytest

import sidecar
from decree_hook import clock
from support import LOG_TIME, TIMEOUT, command

pytestmark = pytest.mark.usefixtures("generator_4")


@pytest.mark.parametrize(
    ("sleeps", "elapsed"),
    [([0.25], 0), ([0.251], 0.251), ([0.05] * 40, 0), ([0.05] * 41, 2.05), ([0.05] * 42, 2.1), ([0.1, 3, 0.1], 3)],
)
def test_short_waits_count_only_beyond_their_total(monkeypatch, sleeps, elapsed):
    monkeypatch.setattr(clock.real_time, "sleep", lambda _seconds: None)
    with command():
        for seconds in sleeps:
            time.sleep(seconds)
        assert round(time.time() - LOG_TIME, 3) == elapsed


def test_loading_a_snapshot_has_a_fixed_clock_and_no_recorded_calls():
    with sidecar.running() as server, command(position="load"):
        urlopen(server.upstream, timeout=TIMEOUT).close()
        assert {time.time() for _ in range(11_000)} == {LOG_TIME}
    assert server.marks() == ["none"]


def test_a_loop_ends_although_other_tasks_do_its_waiting(monkeypatch):
    monkeypatch.setattr(clock, "SHORT_WAITS_TOTAL", 5_000_000)

    async def main():
        rounds = 0
        while time.time() == LOG_TIME and rounds < 100:
            await asyncio.gather(asyncio.sleep(0.001))
            rounds += 1
        return rounds

    with command():
        assert asyncio.run(main()) == clock.LAGGING_READS + 6
