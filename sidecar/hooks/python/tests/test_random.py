"""The rules for seeded and unseeded generators, which are the same for `random` and NumPy."""

import copy
import json
import os
import pickle
import random
import secrets
import sys
import tempfile
import uuid

import numpy as np
import pytest

from support import UUIDS, command, in_command, read

pytestmark = pytest.mark.usefixtures("generator")


class Dice(random.Random):
    pass


def reseeded(generator):
    generator.seed()
    return generator


UNSEEDED = {
    "Random": random.Random,
    "Random(None)": lambda: random.Random(None),
    "subclass": Dice,
    "reseeded Random": lambda: reseeded(random.Random(1)),
    "RandomState": np.random.RandomState,
    "reseeded RandomState": lambda: reseeded(np.random.RandomState(1)),
    "default_rng": np.random.default_rng,
    "spawned": lambda: np.random.default_rng(np.random.SeedSequence().spawn(1)[0]),
    "jumped": lambda: np.random.Generator(np.random.PCG64().jumped()),
    "MT19937": lambda: np.random.Generator(np.random.MT19937()),
    "Philox": lambda: np.random.Generator(np.random.Philox()),
    "SFC64": lambda: np.random.Generator(np.random.SFC64()),
}
GLOBAL = {"random": lambda: random, "np.random": lambda: np.random, "_rand": lambda: np.random.mtrand._rand}
SEEDED = {"Random": random.Random, "RandomState": np.random.RandomState, "default_rng": np.random.default_rng}


def sample(generator):
    """Draws an odd number of normal values, which leaves one cached in an ordinary generator."""
    items = list(range(20))
    generator.shuffle(items)
    return (generator.gauss if hasattr(generator, "gauss") else generator.normal)(0, 1), generator.random(), items


@pytest.mark.parametrize("name", [*UNSEEDED, *GLOBAL])
def test_an_unseeded_generator_depends_only_on_the_command(name):
    generator = {**UNSEEDED, **GLOBAL}[name]()
    first = in_command(lambda: sample(generator))
    with read():
        assert first != sample(generator) != sample(generator)
    assert in_command(lambda: sample(generator)) == first
    assert in_command(lambda: sample(generator), entropy="ff" * 32) != first


@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda generator: pickle.loads(pickle.dumps(generator))])
@pytest.mark.parametrize("name", UNSEEDED)
def test_a_restored_generator_is_still_unseeded(name, duplicate):
    original = UNSEEDED[name]()
    expected = in_command(lambda: sample(original))
    restored = duplicate(original)
    assert sample(restored) != sample(duplicate(original))
    assert in_command(lambda: sample(restored)) == expected
    assert in_command(lambda: sample(duplicate(original))) == expected


@pytest.mark.parametrize("name", UNSEEDED)
def test_draws_do_not_change_the_pickle_of_an_unseeded_generator(name):
    generator = UNSEEDED[name]()
    before = pickle.dumps(generator)
    sample(generator)
    assert in_command(lambda: pickle.dumps(generator)) == before
    assert b"decree" not in before


def test_a_state_saved_as_json_stays_unseeded():
    restored = np.random.default_rng(1)
    restored.bit_generator.state = json.loads(json.dumps(np.random.default_rng().bit_generator.state))
    assert in_command(restored.random) == in_command(np.random.rand)


@pytest.mark.parametrize("name", SEEDED)
def test_a_seeded_generator_ignores_commands(name):
    reference, generator = SEEDED[name](5), SEEDED[name](5)
    assert in_command(lambda: sample(generator)) == sample(reference)
    restored = pickle.loads(pickle.dumps(generator))
    assert in_command(lambda: sample(restored)) == sample(reference)


def test_seeded_generators_give_their_usual_values():
    with command():
        assert random.Random(5).random() == 0.6229016948897019
        assert np.random.RandomState(0).rand() == 0.5488135039273248
        assert np.random.default_rng(0).random() == 0.6369616873214543


def test_an_explicit_state_makes_a_generator_seeded():
    plain, legacy, modern = random.Random(), np.random.RandomState(), np.random.default_rng()
    plain.setstate(random.Random(0).getstate())
    legacy.set_state(np.random.RandomState(0).get_state())
    modern.bit_generator.state = np.random.PCG64(0).state
    with command():
        assert [plain.random(), legacy.random(), modern.random()] == [make(0).random() for make in SEEDED.values()]


STATE_FUNCTIONS = [(random, random.getstate, random.setstate), (np.random, np.random.get_state, np.random.set_state)]


@pytest.mark.parametrize("handling", [command, read])
@pytest.mark.parametrize(("module", "get_state", "set_state"), STATE_FUNCTIONS)
def test_a_saved_state_rewinds_a_global_generator(handling, module, get_state, set_state):
    with handling():
        state = get_state()
        first = sample(module)
        module.seed(3)
        assert module.random() == (random.Random if module is random else np.random.RandomState)(3).random()
        set_state(state)
        assert sample(module) == first


@pytest.mark.parametrize(("module", "get_state", "set_state"), STATE_FUNCTIONS)
def test_a_state_from_a_read_does_not_rewind_a_command(module, get_state, set_state):
    state = get_state()
    with command():
        set_state(state)
        first = module.random()
    assert first == in_command(module.random)


def test_secrets_are_real_outside_commands():
    with read():
        assert len({secrets.token_hex(), secrets.token_hex(), uuid.uuid4(), uuid.uuid4()}) == 4


def test_random_bytes_keep_their_errors():
    with command(), pytest.raises(ValueError):
        os.urandom(-1)


@pytest.mark.skipif(not hasattr(os, "getrandom"), reason="needs Linux")
def test_getrandom_shares_the_stream_of_urandom():
    assert in_command(lambda: os.getrandom(9)) == in_command(lambda: os.urandom(9))


def test_uuid4_pickles_by_its_usual_name():
    assert pickle.dumps(uuid.uuid4, 0).startswith(b"cuuid\nuuid4\n")


def test_temporary_names_are_real(tmp_path):
    def create():
        with tempfile.NamedTemporaryFile(dir=tmp_path) as file:
            return file.name, random.random()

    first, second = in_command(create), in_command(create)
    assert first[0] != second[0]
    assert first[1] == second[1] == in_command(random.random)


def test_from_generator_8_a_commands_temporary_names_are_repeatable(tmp_path, monkeypatch):
    def create():
        with tempfile.NamedTemporaryFile() as file, tempfile.TemporaryDirectory() as directory:
            return os.path.basename(file.name), os.path.basename(directory), random.random()

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", None)  # Only the first command searches for the directory.
    first = in_command(create, generator=8)
    assert in_command(create, generator=8) == first
    assert first[:2] == ("tmprlnp5jzo", "tmprnxy02pj")
    assert in_command(create, generator=8, entropy="ab" * 32)[0] != first[0]
    older = in_command(create, generator=7)
    assert older[0] not in (first[0], in_command(create, generator=7)[0])
    assert older[2] == first[2]
    assert create()[0] != create()[0]


def test_an_import_does_not_draw_from_the_command(tmp_path, monkeypatch):
    (tmp_path / "lazily_imported.py").write_text("import uuid\nID = str(uuid.uuid4())\n")
    monkeypatch.syspath_prepend(tmp_path)
    with command():
        assert __import__("lazily_imported").ID not in UUIDS
        assert str(uuid.uuid4()) == UUIDS[0]
    del sys.modules["lazily_imported"]
