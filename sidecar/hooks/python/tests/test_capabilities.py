"""Which generator has which capability is a stored format."""

import os
import random
import time
import uuid

from decree_hook.capabilities import BY_GENERATOR
from support import in_command

ADDED = {
    "1": [],
    "2": ["task_entropy", "real_tracers", "ordered_ids", "native_urandom"],
    "3": ["overlap"],
    "4": ["caller_entropy", "short_waits", "ordered_results", "task_hashes"],
    "5": ["monotonic_clock", "signature_nonces", "handlers"],
    "6": ["handler_calls", "real_child_entropy"],
    "7": ["child_seeds", "routed_calls", "stream_reads"],
    "8": ["default_recording", "lasting_marks", "frames_and_quiet_streams", "temporary_names"],
}


def test_each_generator_keeps_its_capabilities():
    expected = set()
    for version, capabilities in BY_GENERATOR.items():
        expected.update(ADDED[version])
        assert {name for name, is_set in vars(capabilities).items() if is_set} == expected


def test_generators_6_to_8_have_the_clocks_and_streams_of_generator_5():
    def observe():
        return time.time(), time.monotonic(), random.random(), uuid.uuid4(), os.urandom(8)

    for generator in (6, 7, 8):
        assert in_command(observe, generator=generator) == in_command(observe, generator=5)
