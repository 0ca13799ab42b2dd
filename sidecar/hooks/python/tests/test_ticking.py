"""The warning for a loop that spins after the monotonic clock's jump."""

import asyncio
import threading
import time

import pytest

from decree_hook import files, ticking
from decree_hook.clock import real_time
from support import in_command

TICKS = 3 * ticking.SPIN_READS
HOUR = 3600


@pytest.fixture(autouse=True)
def warning(monkeypatch, tmp_path):
    monkeypatch.setattr(ticking, "SPIN_SECONDS", 0)
    monkeypatch.setattr(real_time, "sleep", lambda _seconds: None)
    monkeypatch.setattr(files, "directory", str(tmp_path))
    (tmp_path / "status").mkdir()
    return tmp_path / "status/warning-clock-jump-loop"


def ticks(generator=6):
    """The first command arrives after the first tick."""
    yield
    in_command(lambda: None, generator=generator)
    yield from range(TICKS)


def heartbeat(shortest=0, generator=6):
    due = time.monotonic()
    for _ in ticks(generator):
        due += HOUR
        time.sleep(max(shortest, due - time.monotonic()))


def event_heartbeat():
    due = time.monotonic()
    for _ in ticks():
        due += HOUR
        if time.monotonic() < due:
            threading.Event().wait(0.001)


async def async_heartbeat():
    loop = asyncio.get_running_loop()
    due = loop.time()
    for _ in ticks():
        due += HOUR
        await asyncio.sleep(min(0.001, due - loop.time()))


@pytest.mark.parametrize(
    "loop", [heartbeat, lambda: heartbeat(0.001), event_heartbeat, lambda: asyncio.run(async_heartbeat())]
)
def test_a_spinning_loop_is_reported_once(loop, warning, capsys):
    loop()
    assert "heartbeat (test_ticking.py:" in warning.read_text()
    assert capsys.readouterr().err == f"decree: warning: {warning.read_text()}\n"


def advised_loop():
    due = time.monotonic()
    for _ in ticks():
        due = max(due, time.monotonic()) + HOUR
        time.sleep(max(0, due - time.monotonic()))


def busy_consumer():
    for _ in ticks():
        time.monotonic()


@pytest.mark.parametrize("loop", [advised_loop, busy_consumer, lambda: heartbeat(generator=4)])
def test_a_loop_that_keeps_its_rate_is_not_reported(loop, warning, capsys):
    loop()
    assert not warning.exists()
    assert capsys.readouterr().err == ""
