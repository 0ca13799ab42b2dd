"""A command waits for the running handlers of its key, in every supported server."""

import http.client
from contextlib import suppress

import pytest

from client import Client, receive
from serving import serve, wait_until
from support import HEADER, LOG_TIME

# These servers accept no request while a handler runs.
SERIAL = ("wsgiref", "gunicorn sync")
WSGI = ("wsgiref", "waitress", "gunicorn sync", "gunicorn gthread", "gunicorn gevent")
ASGI = ("gunicorn asgi", "gunicorn uvicorn", "uvicorn h11", "uvicorn uvloop", "hypercorn", "daphne")
LARGE_BODY = bytes(6 << 20)


@pytest.fixture
def concurrent(server):
    if server.name in SERIAL:
        pytest.skip("the server handles one request at a time")


def test_a_command_begins_after_the_handler_of_its_key(client, server):
    assert client.send("first").status == 200
    second = client.start("second")
    if server.name not in SERIAL:
        assert client.probe().running == "first"
        assert client.send("impatient", wait=5).running == "first"
    assert not client.has_begun("second")
    client.open_gate("first")
    response = receive(second)
    assert (response.ended, response.time) == (["first"], LOG_TIME)


@pytest.mark.usefixtures("concurrent")
def test_a_handler_blocks_only_its_own_key_and_the_wildcard(client):
    client.send("first", key="a")
    assert client.send("second", key="b", wait=0, position="load").status == 200
    same_key = client.send("refused", key="a", wait=0)
    assert (same_key.refusal, same_key.running) == ("handler", "first")
    assert client.send("refused", key="*", wait=0).running == "first second"
    assert not client.has_begun("refused")


@pytest.mark.usefixtures("concurrent")
def test_a_released_handler_is_listed_but_blocks_nothing(client):
    client.send("first", key="*")
    assert client.send("refused", wait=0).refusal == "handler"
    held = client.start("held", key="other")
    assert client.send("second", wait="release").ended == []
    assert receive(held).ended == []
    client.open_gate("held")
    client.wait_for_running("first second")
    assert client.send("refused", key="*", wait=0).running == "second"


@pytest.mark.usefixtures("concurrent")
def test_untracked_and_five_field_commands_block_nothing(client):
    client.send("untracked", label="-")
    client.send("tracked", wait=0)
    assert client.send("refused", label="-", wait=0).running == "tracked"
    assert client.send("short", header=HEADER.replace(" 2 ", " 5 ")).time == LOG_TIME
    assert client.probe().running == "tracked"


@pytest.mark.usefixtures("concurrent")
def test_a_started_task_or_thread_is_not_part_of_the_handler(client):
    client.send("first", "spawn")
    assert client.send("second").ended == []


def test_a_handler_ends_when_it_raises_after_its_response(client):
    assert client.send("first", "fail-late").status == 200
    second = client.start("second")
    client.open_gate("first")
    assert receive(second).ended == ["first"]


def test_a_failing_handler_does_not_close_the_connection_of_a_held_command(client, server):
    if server.name not in ASGI:
        pytest.skip("the server reads the connection's next request only after the handler")
    connection = client.start("first", "fail-late")
    receive(connection)
    client.start("second", connection=connection)
    client.probe()
    client.open_gate("first")
    assert receive(connection).ended == ["first"]


def test_a_handler_ends_when_it_raises_before_its_response(client):
    with suppress(http.client.RemoteDisconnected):  # `http.server` sends no response.
        assert client.send("first", "fail-early").status == 500


def test_a_handler_ends_when_its_client_leaves_before_the_response(client):
    connection = client.start("first")
    wait_until(lambda: client.has_begun("first"), "the handler did not begin")
    connection.close()


def test_a_handler_that_does_not_read_its_body_ends(client):
    with suppress(ConnectionError, http.client.HTTPException):  # The server may reset the connection.
        client.open_gate("first")
        client.send("first", body=[bytes(100)] * 50)
    wait_until(lambda: client.has_begun("first"), "the handler did not begin")


@pytest.mark.parametrize("action", ["list", "file"])
def test_bodies_that_the_server_recognizes_end_their_handlers(client, server, action):
    if server.name not in WSGI:
        pytest.skip("the server does not use WSGI")
    client.send("first", action)
    second = client.start("second")
    client.open_gate("first")
    assert receive(second).ended == (["first"] if action == "file" else [])


@pytest.mark.parametrize("body", [LARGE_BODY, [LARGE_BODY, b"end"]], ids=["sized", "chunked"])
def test_a_refusal_reaches_a_client_that_sends_a_large_body(client, server, body):
    assert client.send("refused", process="1-1-0", body=body).refusal == "process"
    if server.name not in SERIAL:
        client.send("first")
        assert client.send("refused", wait=1, body=body).refusal == "handler"


@pytest.fixture(scope="module")
def fastapi_server(hooked_environment, tmp_path_factory):
    command_line = "uvicorn --port {port} fastapi_application:app"
    with serve("fastapi", command_line, hooked_environment, tmp_path_factory.mktemp("server")) as running:
        yield running


@pytest.mark.parametrize("path", ["/dependency", "/background"])
def test_fastapis_work_after_the_response_is_part_of_the_handler(fastapi_server, tmp_path, path):
    with Client(fastapi_server.port, tmp_path) as client:
        client.path = path
        assert client.send("first").status == 200
        second = client.start("second")
        assert client.send("refused", wait=0).running == "first"
        client.open_gate("first")
        assert receive(second).ended == ["first"]


@pytest.mark.parametrize(("version", "has_log_time"), [(5, False), (6, True)])
def test_closing_a_sent_file_has_the_commands_clock_from_generator_6(client, server, version, has_log_time):
    if server.name not in WSGI or server.name == "wsgiref":
        pytest.skip("the server does not send files outside the application's scope")
    client.open_gate("first")
    client.send("first", "file", generator=version)
    client.wait_for_running(None)
    assert ((client.directory / "first.ended").read_text() == str(LOG_TIME)) == has_log_time
