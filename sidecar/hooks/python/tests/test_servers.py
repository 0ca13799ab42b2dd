"""The protocol, against every supported server."""

import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import closing

import pytest
import waitress.channel

from support import ENTROPY, HEADER, LOG_TIME, TIMEOUT, TOKEN, UUIDS, command, stage

GUNICORN = "gunicorn --bind 127.0.0.1:{port} --no-control-socket"
SERVERS = {
    "http.server": "application http_server {port}",
    "wsgiref": "application wsgiref {port}",
    "werkzeug": "application werkzeug {port}",
    "aiohttp": "application aiohttp {port}",
    "waitress": "waitress --listen 127.0.0.1:{port} application:wsgi",
    "gunicorn sync": f"{GUNICORN} --header-map dangerous application:wsgi",
    "gunicorn gthread": f"{GUNICORN} --threads 2 --preload --env SCRIPT_NAME=/shop application:wsgi",
    "gunicorn gevent": f"{GUNICORN} -k gevent application:wsgi",
    "gunicorn asgi": f"{GUNICORN} -k asgi application:asgi",
    "gunicorn uvicorn": f"{GUNICORN} -k uvicorn.workers.UvicornWorker application:asgi",
    "uvicorn h11": "uvicorn --port {port} --http h11 --loop asyncio application:asgi",
    "uvicorn uvloop": "uvicorn --port {port} --http httptools --loop uvloop application:asgi",
    "hypercorn": "hypercorn --bind 127.0.0.1:{port} --workers 0 application:asgi",
    "daphne": "daphne --bind 127.0.0.1 --port {port} application:asgi",
}


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return stage(tmp_path_factory.mktemp("hook"))


@pytest.fixture(scope="module", params=SERVERS)
def port(request, environment, tmp_path_factory):
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        port = placeholder.getsockname()[1]
    arguments = [sys.executable, "-m", *SERVERS[request.param].format(port=port).split()]
    server = subprocess.Popen(arguments, env=environment, cwd=tmp_path_factory.mktemp("server"), start_new_session=True)
    try:
        deadline = time.monotonic() + TIMEOUT
        while True:
            with socket.socket() as attempt:
                if attempt.connect_ex(("127.0.0.1", port)) == 0:
                    break
            assert server.poll() is None and time.monotonic() < deadline, "the server did not start"
            time.sleep(0.02)
        yield port
    finally:
        if server.poll() is None:
            os.killpg(server.pid, signal.SIGKILL)
        server.wait(TIMEOUT)


@pytest.fixture
def connection(port):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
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
    assert (response.status, response.headers["decree-hook"], body) == (200, "1,2,3,4,5", b"")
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
        HEADER.replace(" 2 ", " 6 "),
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


def test_an_old_log_time_does_not_close_the_connection(connection):
    observe(connection)
    kept = connection.sock
    observe(connection, ("decree-hook", HEADER))
    observe(connection, ("decree-hook", HEADER))
    assert connection.sock is kept


def test_waitress_measures_idle_connections_with_the_real_clock():
    # An application that calls `write` updates the connection's last activity from inside the command.
    with command():
        assert waitress.channel.time.time() > LOG_TIME + 1000
