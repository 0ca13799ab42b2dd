"""Randomness in child processes and their pools."""

import json
import random
import subprocess
import sys

import pytest

from support import LOG_TIME, TESTS, TIMEOUT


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


@pytest.fixture(scope="module")
def replicas(hooked_environment):
    """What two replicas draw, whose pools start their workers differently and have different sizes."""
    program = [sys.executable, TESTS / "programs/seeded_children.py"]
    return [
        json.loads(subprocess.check_output([*program, *pool], env=hooked_environment, timeout=TIMEOUT))
        for pool in (("spawn", "1"), ("fork", "3"))
    ]


def test_each_job_of_generator_7_has_its_own_numbers_in_every_replica(replicas):
    one, other = (replica["first"] + replica["second"] for replica in replicas)
    assert one == other
    assert len(set(one)) == len(one)


def test_the_seeds_of_jobs_are_stable(replicas):
    first = replicas[0]["first"]
    assert [first[0], first[11], first[-4]] == [0.12500970286432367, 0.3299082651792702, 0.35948734769783597]


def test_a_job_keeps_its_arguments_its_own_seed_and_its_saved_state(replicas):
    for replica in replicas:
        assert replica["arguments"] == [[8], [2], [1]]
        assert replica["own seed"] == random.Random(1).random()
        assert replica["rewinds"]


def test_a_seed_reaches_no_read_no_secret_no_clock_and_no_pool_of_threads(replicas):
    one, other = replicas
    assert not {*one["read"]} & {*other["read"]}
    assert one["secret"] != other["secret"]
    assert one["clock"] > LOG_TIME + 86_400
    assert one["thread"] is None
