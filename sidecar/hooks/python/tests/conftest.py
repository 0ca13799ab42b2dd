"""Installs the hook in the test process, where many of the modules that it patches are already loaded."""

import tempfile
from pathlib import Path

import pytest

import decree_hook
from decree_hook import context, monotonic

_problems = []
with tempfile.TemporaryDirectory() as _directory:
    Path(_directory, "token").write_text("5a" * 32)
    decree_hook.install(_directory, _problems.append)
context.process.serving = True


@pytest.fixture(autouse=True)
def _no_patch_fails():
    yield
    assert _problems == [""]


@pytest.fixture(autouse=True)
def _monotonic_clock_of_a_new_process(monkeypatch):
    monkeypatch.setattr(monotonic, "_offset", None)


@pytest.fixture(params=[1, 2, 3])
def generator(request, monkeypatch):
    """Runs a test with commands of each generator before 4, which has other values."""
    monkeypatch.setattr("support.GENERATOR", request.param)
    return request.param


@pytest.fixture
def generator_4(monkeypatch):
    monkeypatch.setattr("support.GENERATOR", 4)


@pytest.fixture
def pass_time(monkeypatch):
    """Stops the clock that ends grace periods, and returns a function that moves it forward."""
    seconds = [0.0]
    monkeypatch.setattr(context, "monotonic", lambda: seconds[0])
    return lambda duration: seconds.__setitem__(0, seconds[0] + duration)
