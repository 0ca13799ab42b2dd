"""Generator 4's streams. A change that fails a vector breaks the replay of existing logs."""

import asyncio
import dataclasses
import hashlib
import os
import random
import secrets
import uuid

import numpy as np
import pydantic
import pytest
import uuid6
import uuid_utils

from support import command, in_command

pytestmark = pytest.mark.usefixtures("generator_4")


@dataclasses.dataclass
class Record:
    id: uuid.UUID = dataclasses.field(default_factory=uuid.uuid4)


class Model(pydantic.BaseModel):
    id: uuid.UUID = pydantic.Field(default_factory=uuid.uuid4)


def define(expression, name="create", path="/app/orders.py", line=1):
    names = {module.__name__: module for module in (os, random, secrets, uuid, uuid6, uuid_utils, np)}
    names.update(Record=Record, Model=Model)
    exec(compile("\n" * line + f"def {name}(): return {expression}", path, "exec"), names)
    return names[name]


UUID = "aa9938d2-e0a6-4d03-accd-445d5f122d29"
VECTORS = {
    "uuid.uuid4()": UUID,
    "[uuid.uuid4() for _ in 'a'][0]": UUID,
    "Record().id": UUID,
    "Model().id": UUID,
    "uuid_utils.uuid4()": "55219785-5c67-4e87-9fdf-25abd8d6fa53",
    "secrets.token_hex(8)": "cb7ba1f1b3ea350d",
    "random.uniform(0, 1)": "0.04747111814751037",
    "numpy.random.default_rng().random()": "0.2856742591531627",
}


def test_a_seed_is_shake256_of_the_entropy_and_the_name():
    seed = hashlib.shake_256(bytes(range(32)) + b"caller/orders.py:create").digest(32)
    assert in_command(define("os.urandom(16)")) == hashlib.shake_256(seed + b"bytes" + bytes(9)).digest(16)


@pytest.mark.parametrize("expression", VECTORS)
def test_values_match_the_vector_whatever_other_functions_draw(expression):
    expected = VECTORS[expression]
    assert str(in_command(define(expression))) == expected
    with command():
        assert str(define(expression, name="fill_cache")()) != expected
        assert str(define(expression, path="/app/cache.py")()) != expected
        assert str(define(expression, path="/elsewhere/orders.py", line=50)()) == expected
        assert str(define(expression)()) != expected


@pytest.mark.parametrize(
    ("expression", "get_state", "set_state"),
    [
        ("random.random()", random.getstate, random.setstate),
        ("numpy.random.rand()", np.random.get_state, np.random.set_state),
    ],
)
def test_restoring_a_state_rewinds_every_function(expression, get_state, set_state):
    used = define(expression)
    unused = define(expression, name="other")
    with command():
        used()
        state = get_state()
        values = used(), unused()
        set_state(state)
        assert (used(), unused()) == values


def test_time_ordered_uuids_increase_across_functions():
    with command():
        values = [define("uuid6.uuid7()", name=name)() for name in "abcdefgh"]
    assert values == sorted(values)


def test_a_set_of_tasks_has_a_fixed_order():
    async def main():
        tasks = {asyncio.create_task(asyncio.sleep(0, name)) for name in "abcdefgh"}
        return "".join([await task for task in tasks])

    with command():
        assert asyncio.run(main()) == "edhgbfca"
