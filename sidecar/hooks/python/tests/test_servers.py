"""The protocol, against every supported server."""

import http.client
import json
import select
from contextlib import closing

import pytest
import waitress.channel

from sidecar import running
from support import ENTROPY, HEADER, LOG_TIME, TIMEOUT, TOKEN, UUIDS, command


@pytest.fixture
def connection(server):
    with closing(http.client.HTTPConnection("127.0.0.1", server.port, timeout=TIMEOUT)) as connection:
        yield connection


def send(connection, path, *headers):
    connection.putrequest("GET", path)
    for header in headers:
        connection.putheader(*header)
    connection.endheaders()
    response = connection.getresponse()
    return response, response.read()


def observe(connection, *headers):
    seen = json.loads(send(connection, "/shop/", *headers)[1])
    return seen, seen.pop("headers").lower()


def is_real(seen):
    return seen["time"] > LOG_TIME + 1000 and seen["uuid"] not in UUIDS


def test_only_a_probe_with_the_token_is_answered(connection):
    response, body = send(connection, "/.decree/hook", ("decree-hook", f"{TOKEN} probe"))
    assert (response.status, response.headers["decree-hook"], body) == (200, "1,2,3,4,5,6,7,8", b"")
    response, _ = send(connection, "/.decree/hook", ("decree-hook", f"{'0' * 64} probe"))
    assert "decree-hook" not in response.headers


def test_commands_and_reads_alternate_on_one_connection(connection):
    expected = {"time": LOG_TIME, "uuid": UUIDS[0], "random": 0.26006957439645295, "weight": 0.35716608734977573}
    for header in (HEADER, HEADER.replace(" 2 ", " 3 "), HEADER):
        seen, headers = observe(connection, ("Decree-Hook", header))
        assert seen == expected
        assert TOKEN not in headers
        assert is_real(observe(connection)[0])


def test_an_invalid_header_is_removed_and_ignored(connection):
    for value in (
        HEADER.replace(TOKEN, "0" * 64),
        HEADER.replace(TOKEN, "\xe9" * 64),
        HEADER.replace(" 2 ", " 9 "),
        HEADER[:-2],
        f"{TOKEN} 1 7 soon {ENTROPY}",
        TOKEN,
        "",
    ):
        seen, headers = observe(connection, ("decree-hook", value))
        assert is_real(seen)
        assert "decree-hook" not in headers
        assert "decree_hook" not in headers


def test_the_spelling_with_an_underscore_is_not_the_header(connection):
    assert is_real(observe(connection, ("decree_hook", HEADER))[0])


def test_a_clients_own_headers_do_not_disable_the_real_one(connection):
    bogus = [("decree_hook", "x"), ("decree-hook", "y, z")]
    seen, headers = observe(connection, *bogus, ("decree-hook", HEADER), *bogus)
    assert seen["uuid"] == UUIDS[0]
    assert TOKEN not in headers


def test_routes_are_removed_and_apply_only_to_an_authentic_command(connection):
    with running() as sidecar:
        routes = ("Decree-Hook-Routes", sidecar.routes(other="https://a.test/x,y", llm=f"{sidecar.origin}/v1"))
        call = ("work", f"call-port-{sidecar.server_address[1]}")
        authentic = HEADER.replace(" 2 ", " 7 ")
        for hook in ([("decree-hook", authentic)], [("decree-hook", authentic.replace(TOKEN, "0" * 64))], []):
            _, headers = observe(connection, *hook, routes, call)
            assert "a.test" not in headers
    assert sidecar.paths() == ["/v1/upstreams/llm/ask", "/v1/ask", "/v1/ask"]


def test_a_direct_call_is_reported_with_the_commands_method_and_path(connection, hook_directory):
    with running() as service:
        port = service.server_address[1]
        report = hook_directory / f"status/direct-localhost_{port}"
        send(connection, "/shop/?key=secret", ("decree-hook", HEADER), ("work", f"connect-port-{port}"))
    assert report.read_text() == f"tcp localhost {port} GET /shop/\n"


def test_an_old_log_time_does_not_close_the_connection(connection):
    observe(connection)
    kept = connection.sock
    observe(connection, ("decree-hook", HEADER))
    observe(connection, ("decree-hook", HEADER))
    assert connection.sock is kept


@pytest.mark.parametrize("server", ["daphne"], indirect=True)
def test_daphne_measures_idle_connections_with_the_real_clock(connection):
    observe(connection, ("decree-hook", HEADER))
    # Twisted runs its overdue timers when Daphne checks its applications, once a second.
    closed, _, _ = select.select([connection.sock], [], [], 2)
    assert not closed
    assert is_real(observe(connection)[0])


def test_waitress_measures_idle_connections_with_the_real_clock():
    # An application that calls `write` updates the connection's last activity from inside the command.
    with command():
        assert waitress.channel.time.time() > LOG_TIME + 1000
