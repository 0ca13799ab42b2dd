"""Prints the CPU time of one draw in a tight loop: the median of 5 runs of 20,000 draws."""

from __future__ import annotations

import random
import statistics
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

from decree_hook import install
from decree_hook.capabilities import BY_GENERATOR
from decree_hook.context import Request, Scope, run_in
from decree_hook.generator import Entropy
from decree_hook.monotonic import note_command

GENERATOR = "7"
RUNS = 5
DRAWS = 20_000


def microseconds(draw: Callable[[], object]) -> float:
    start = time.process_time()
    for _ in range(DRAWS):
        draw()
    return (time.process_time() - start) / DRAWS * 1e6


def measure(label: str) -> None:
    for draw in (random.random, uuid.uuid4, time.monotonic):
        print(f"{label}, {draw.__name__}: {statistics.median(microseconds(draw) for _ in range(RUNS)):.2f} µs")


def main() -> None:
    measure("no hook")
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "token").write_text("0" * 64)
        install(directory, lambda _status: None)
    request = Request.command(BY_GENERATOR[GENERATOR], 1, 0, Entropy(bytes(32)))
    note_command(request)
    run_in(Scope(request), measure, "in a command")


if __name__ == "__main__":
    main()
