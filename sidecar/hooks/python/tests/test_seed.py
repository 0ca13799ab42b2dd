"""The values of start-up and of imports derive from the log's seed."""

import subprocess
import sys

from support import stage

TIMEOUT = 30
PROGRAM = """
import random, support
print("started", flush=True)
first = random.random()
with support.read():
    import late
print(first, late.value)
"""


def test_the_first_draw_waits_for_the_seed_and_only_a_log_without_one_has_the_public_values(tmp_path):
    environment = stage(tmp_path / "hook")
    (tmp_path / "late.py").write_text("import random; value = random.random()")
    file = tmp_path / "hook/seed"

    def values(seed):
        if seed is not None:
            file.write_text("?")
        command = [sys.executable, "-c", PROGRAM]
        with subprocess.Popen(command, env=environment, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout.readline() == "started\n"
            if seed is not None:
                (tmp_path / "new").write_text(seed)
                (tmp_path / "new").replace(file)
            process.wait(TIMEOUT)
            # communicate would miss what readline has buffered.
            return process.stdout.read().split()

    public = values(None)
    assert values("") == public
    seeded = values("01" * 32)
    assert values("01" * 32) == seeded
    assert len({*public, *seeded, *values("02" * 32)}) == 6
