"""Libraries with their own clock, entropy or state. A change that fails a vector breaks the replay of logs."""

import importlib
import inspect
import operator
import os
import pickle
import sys
import uuid
from datetime import datetime, timedelta, timezone
from typing import Annotated, Union

import bcrypt
import pydantic
import pytest
import uuid6
import uuid_utils
import uuid_utils.compat
from cryptography.fernet import Fernet, InvalidToken, MultiFernet
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import StateGraph

from support import LOG_TIME, UUIDS, command, in_command, read


def fastuuid():
    if sys.version_info >= (3, 15):
        pytest.skip("fastuuid has no wheel for this version of Python")
    return importlib.import_module("fastuuid")


FERNET, OTHER = Fernet(b"a" * 43 + b"="), Fernet(b"b" * 42 + b"Y=")
NOW = datetime.fromtimestamp(LOG_TIME, timezone.utc)

# A function, and its values in generators 1 and 2 if they differ.
VECTORS = {
    "uuid1": (uuid_utils.uuid1, "04c284b0-833b-11ee-b52e-f1fc602c651b"),
    "uuid4": (uuid_utils.uuid4, "b52ef1fc-602c-451b-ad83-c60260c06875"),
    "uuid6": (uuid_utils.uuid6, "1ee833b0-4c28-64b0-b52e-f1fc602c651b"),
    "uuid7": (uuid_utils.uuid7, "018bcfe5-687b-75a9-9de3-f8c0ee925e4b"),
    "uuid7 at a time": (lambda: uuid_utils.uuid7(nanoseconds=10**18), "00e8d4a5-1000-75a9-9de3-f8c0ee925e4b"),
    "uuid8": (lambda: uuid_utils.uuid8(b=5), "b52ef1fc-602c-8005-ad83-c60260c06875"),
    "compatible uuid4": (uuid_utils.compat.uuid4, "b52ef1fc-602c-451b-ad83-c60260c06875"),
    "compatible uuid7": (uuid_utils.compat.uuid7, "018bcfe5-687b-75a9-9de3-f8c0ee925e4b"),
    "fastuuid": (lambda: fastuuid().uuid4(), "b52ef1fc-602c-451b-ad83-c60260c06875"),
    "fastuuid in bulk": (lambda: fastuuid().uuid7_as_strings_bulk(2)[1], "018bcfe5687b75a99de3f8c177394995"),
    "salt": (
        lambda: bcrypt.gensalt(4, prefix=b"2a").decode(),
        "$2a$04$/.BeZYWbZIQb5sUvKa2eJ.",
        "$2a$04$Hft1V4e7Rm/Z7oktvXUDyu",
    ),
    "key": (
        lambda: Fernet.generate_key().decode(),
        "BADgbaYdbKSd7uWxMc4gLD49Bvg5csXb0LPiJUDcaH4=",
        "Jhv3X6g9ToBb9qmvxZWF05m_uD3KeNcgxvxnUXlIFqI=",
    ),
    "token": (
        lambda: FERNET.encrypt(b"x").decode()[:36],
        "gAAAAABlU_EABADgbaYdbKSd7uWxMc4gLNBR",
        "gAAAAABlU_EAJhv3X6g9ToBb9qmvxZWF081h",
    ),
    "token of several keys": (
        lambda: MultiFernet([FERNET, OTHER]).encrypt(b"x").decode()[:36],
        "gAAAAABlU_EABADgbaYdbKSd7uWxMc4gLNBR",
        "gAAAAABlU_EAJhv3X6g9ToBb9qmvxZWF081h",
    ),
}


@pytest.mark.parametrize("name", VECTORS)
def test_a_command_matches_the_vector_and_a_read_is_real(name, generator):
    generate, *values = VECTORS[name]
    with command():
        assert str(generate()) == values[0 if generator == 1 else -1] != str(generate())
    with read():
        assert str(generate()) not in values


def test_native_draws_do_not_shift_generator_1():
    with command(generator=1):
        for generate, *_ in VECTORS.values():
            generate()
        assert (str(uuid.uuid4()), os.urandom(4).hex()) == (UUIDS[0], "261bf75f")
        assert str(uuid.uuid1()).startswith("04c284b0")


def test_a_read_does_not_move_the_timestamp_of_ordered_uuids():
    uuid6.uuid6(), uuid6.uuid7()
    assert str(in_command(uuid6.uuid6)) == "1ee833b0-4c28-64b0-a576-3b76ecce26c5"
    assert str(in_command(uuid6.uuid7)) == "018bcfe5-687b-732b-ac74-edd91ce372ee"


def test_replaced_functions_behave_like_native_ones():
    assert inspect.isroutine(uuid_utils.uuid4), "Django's migrations refer only to functions"
    assert pickle.loads(pickle.dumps(uuid_utils.uuid4)) is uuid_utils.uuid4
    with command():
        assert type(type("Model", (), {"factory": uuid_utils.uuid4})().factory()) is uuid_utils.UUID
        assert bcrypt.checkpw(b"secret", bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
        with pytest.raises(ValueError):
            bcrypt.gensalt(1)


@pytest.mark.parametrize("cipher", [FERNET, MultiFernet([OTHER, FERNET])])
def test_a_token_expires_on_the_commands_clock(cipher):
    with command():
        token = MultiFernet([FERNET, OTHER]).rotate(OTHER.encrypt(b"x"))
        assert cipher.decrypt(token, ttl=60) == b"x"
    for request in (command(milliseconds=1_700_000_100_000), read()):
        with request, pytest.raises(InvalidToken):
            cipher.decrypt(token, ttl=60)


def errors(annotation, value):
    try:
        pydantic.create_model("Model", default=(list[annotation], ...))(default=[value])
    except pydantic.ValidationError as error:
        return [(found["type"], *found["loc"][2:]) for found in error.errors()]
    return []


@pytest.mark.parametrize(
    ("annotation", "present", "step", "error"),
    [
        (pydantic.FutureDatetime, NOW, timedelta(seconds=1), "datetime_future"),
        (pydantic.PastDatetime, datetime.fromtimestamp(LOG_TIME), timedelta(seconds=-1), "datetime_past"),
        (Annotated[pydantic.AwareDatetime, pydantic.FutureDatetime()], NOW, timedelta(seconds=1), "datetime_future"),
        (pydantic.FutureDate, NOW.astimezone().date(), timedelta(days=1), "date_future"),
        (pydantic.PastDate, NOW.astimezone().date(), timedelta(days=-1), "date_past"),
    ],
)
def test_pydantic_compares_with_the_commands_clock(annotation, present, step, error, generator):
    with command():
        found = [errors(annotation, (present + steps * step).isoformat()) for steps in (1, 0, -1)]
    assert found == [[], [(error,)], [(error,)]]


def test_pydantic_keeps_its_schemas_and_errors_and_the_real_clock_for_reads():
    assert pydantic.TypeAdapter(pydantic.FutureDatetime).json_schema() == {"type": "string", "format": "date-time"}
    found = errors(Union[pydantic.FutureDatetime, int], NOW + timedelta(days=1))
    assert found == [("datetime_future", "datetime"), ("int_type", "int")]


def graph():
    builder = StateGraph(Annotated[list, operator.add]).add_node("answer", lambda _: ["answer"])
    return builder.set_entry_point("answer").compile(InMemorySaver())


def thread(name):
    return {"configurable": {"thread_id": name}}


def test_a_checkpoint_id_depends_neither_on_reads_nor_on_other_conversations():
    def converse(*names):
        agent = graph()
        for name in names:
            agent.invoke(["question"], thread(name))
        return agent.get_state(thread("a")).config["configurable"]["checkpoint_id"]

    first = in_command(lambda: converse("a"))
    converse("a")
    assert in_command(lambda: converse("b", "a")) == first == "1ee833b0-4c2a-6bb0-8000-000001c00003"


def test_the_last_checkpoint_is_the_latest_within_one_millisecond():
    agent, config = graph(), thread("a")
    for position in (7, 8):
        with command(position=position):
            agent.invoke([position], config)
            saved = agent.get_state(config).config
            agent.invoke(["undone"], config)
            agent.update_state(saved, ["edit"])
    assert agent.get_state(config).values == [7, "answer", "edit", 8, "answer", "edit"]
