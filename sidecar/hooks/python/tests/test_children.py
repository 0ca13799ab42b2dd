"""Randomness in child processes that are new interpreters."""

import json
import subprocess
import sys

import pytest

from support import TESTS, TIMEOUT


@pytest.fixture(scope="module", params=["forkserver", "spawn"])
def seen(request, hooked_environment):
    arguments = [sys.executable, TESTS / "programs/children.py", request.param]
    return json.loads(subprocess.check_output(arguments, env=hooked_environment, timeout=TIMEOUT))


def test_children_of_reads_and_commands_draw_different_numbers(seen):
    assert len({*seen["read"], *seen["6"]} - {*seen["sequence"]}) == 12


def test_start_up_and_generator_5_keep_the_fixed_sequence(seen):
    sequence = seen["sequence"]
    assert seen["start-up"] == [sequence[0]] * 2
    assert seen["5"] == [sequence[0]] * 2 + sequence[:4]
