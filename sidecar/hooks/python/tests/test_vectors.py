"""Test vectors for what generators 1 to 3 share. A change that fails one breaks the replay of existing logs."""

import hashlib
import os
import random
import secrets
import sqlite3
import uuid
from contextlib import closing

import numpy as np
import pytest

from decree_hook import uuids
from decree_hook.context import current
from decree_hook.generator import Entropy
from support import ENTROPY, UUIDS, command, in_command

pytestmark = pytest.mark.usefixtures("generator")


def select(expressions):
    with closing(sqlite3.connect(":memory:")) as connection:
        return connection.execute(f"SELECT {expressions}").fetchone()


def test_a_draw_is_shake256_of_entropy_stream_and_counter():
    entropy = Entropy(bytes.fromhex(ENTROPY))
    assert entropy.draw("bytes", 16).hex() == "261bf75fa83d4e805bf6a9afc59585d3"
    assert entropy.draw("other", 200) == hashlib.shake_256(bytes(range(32)) + b"other" + bytes(9)).digest(200)
    assert entropy.draw("bytes", 16).hex() == "ade71d34db119e627ec969091d17a425"


VECTORS = {
    "uuid4": (lambda: [str(uuid.uuid4()), str(uuid.uuid4())], UUIDS),
    "uuid1": (
        lambda: [str(uuid.uuid1()), str(uuid.uuid1())],
        ["04c284b0-833b-11ee-a576-3b76ecce26c5", "04c284b1-833b-11ee-9ce3-73ee4e22a87a"],
    ),
    # Only Python 3.14 and later have functions for these two. The bits exclude the version and the variant.
    "uuid6": (lambda: hex(uuids._version6(current.get())), "0x1ee833b04c2804b025763b76ecce26c5"),
    "uuid7": (
        lambda: [hex(uuids._version7(current.get())) for _ in range(2)],
        ["0x18bcfe5687b032b2c74edd91ce372ee", "0x18bcfe5687b032b2c74edda868ad7c1"],
    ),
    "urandom": (lambda: os.urandom(16).hex(), "261bf75fa83d4e805bf6a9afc59585d3"),
    "secrets": (lambda: [secrets.token_urlsafe(12), secrets.randbelow(10**9)], ["Jhv3X6g9ToBb9qmv", 729401165]),
    "SystemRandom": (lambda: random.SystemRandom().random(), 0.148864231923871),
    "random": (
        lambda: [random.random(), random.Random().random(), random.getrandbits(64)],
        [0.26006957439645295, 0.9614577349282207, 2397159983971744822],
    ),
    "unseeded state": (
        lambda: hashlib.sha256(repr(random.getstate()).encode()).hexdigest()[:32],
        "77b5e12facad7b57e7f4565ff71185fc",
    ),
    "numpy": (lambda: [np.random.rand(), np.random.default_rng().random()], [0.008085160584747952, 0.5838034762335352]),
    "numpy seed": (lambda: hex(np.random.SeedSequence().entropy), "0x756e736565646564718849929042bdc7db5c2698639b999d"),
    "numpy unseeded state": (
        lambda: np.random.PCG64().state["state"]["state"],
        123800560360210457628608749108358398037,
    ),
    "sqlite": (lambda: select("random(), hex(randomblob(8))"), (-511155878282389274, "2FA14156110048B2")),
}


@pytest.mark.parametrize("name", VECTORS)
def test_values_match_the_vector(name):
    generate, expected = VECTORS[name]
    assert in_command(generate) == expected


@pytest.mark.parametrize("name", ["uuid4", "urandom", "random", "numpy", "sqlite"])
def test_other_families_do_not_shift_a_stream(name):
    generate, expected = VECTORS[name]
    with command():
        for other in {"uuid4", "urandom", "random", "numpy", "sqlite"} - {name}:
            VECTORS[other][0]()
        assert generate() == expected


@pytest.mark.skipif(not hasattr(uuid, "uuid7"), reason="needs Python 3.14")
def test_time_ordered_uuids_ignore_the_state_of_the_process():
    def generate():
        return [uuid.uuid6(), uuid.uuid6()], [uuid.uuid7() for _ in range(50)]

    sixes, sevens = in_command(generate)
    generate()
    assert in_command(generate) == (sixes, sevens)
    assert (sixes, sevens) == (sorted(sixes), sorted(sevens))
    assert (sixes[0].version, sevens[0].version, sevens[0].time) == (6, 7, 1_700_000_000_123)
