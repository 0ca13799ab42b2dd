"""The file in which the sidecar sees a handler's start and end, even after the process has died."""

import os
import signal
import sys

import pytest

from client import Client, command_header
from decree_hook import files, handlers, identity, servers
from decree_hook.handlers import registry
from serving import SERVERS, serve, wait_until
from support import handling


def record(table, offset=256):
    return table.read_bytes()[offset:].partition(b"\0")[0].decode()


@pytest.fixture
def table(hook_directory, hooked_environment, monkeypatch):
    path = hook_directory / "handlers"
    path.write_bytes(bytes(1024))
    monkeypatch.setattr(files, "directory", str(hook_directory))
    registry.reset()
    return path


@pytest.mark.parametrize(("action", "state"), [("wait", "E "), ("fail-late", "E!")])
def test_a_record_ends_with_its_handler_and_without_a_probe(client, table, action, state):
    worker = client.probe().process
    client.send("first", action, label="256.7", generator=6)
    assert record(table) == f"R {worker} k 256.7\n"
    client.open_gate("first")
    wait_until(lambda: record(table)[0] == "E", "the record did not end")
    assert record(table) == f"{state}{worker} k 256.7\n"


def test_only_an_admitted_command_with_an_offset_has_a_record(table):
    with handling(command_header("256")):
        assert isinstance(servers.begin([command_header("512.8")], "POST", "/"), servers.Blocked)
    assert not any(table.read_bytes())


def test_a_release_does_not_end_a_record(table):
    with handling(command_header("256.7")), handling(command_header("512.8", wait="release")):
        assert record(table)[0] == record(table, 512)[0] == "R"


def test_a_handler_does_not_end_a_later_record_at_its_offset(table):
    with handling(command_header("256.7")) as first:
        pass
    with handling(command_header("256.8")):
        servers.finish(first)
        assert record(table)[0] == "R"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_does_not_end_its_parents_record(table):
    with handling(command_header("256.7")) as request:
        child = os.fork()
        if child == 0:
            try:
                servers.finish(request)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert record(table)[0] == "R"


def test_a_missing_table_warns_once_and_stops_no_command(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(files, "directory", str(tmp_path))
    registry.reset()
    for _ in range(2):
        with handling(command_header("256.7")) as request:
            assert request.is_command
    assert capsys.readouterr().err.count("cannot record") == 1


def interrupt_handler():
    with pytest.raises(SystemExit), handling(command_header("256.7")):
        sys.exit()


def test_an_interrupted_handler_ends_before_the_next_command(table, monkeypatch):
    monkeypatch.setattr(handlers, "EXIT_DELAY", 3600)
    interrupt_handler()
    assert record(table)[0] == "R"
    with handling(command_header("512.8")):
        assert record(table)[:2] == "E!"


def test_an_interrupted_handler_ends_if_the_process_stays(table, monkeypatch):
    monkeypatch.setattr(handlers, "EXIT_DELAY", 0)
    interrupt_handler()
    wait_until(lambda: record(table)[0] == "E", "the record did not end")


@pytest.mark.parametrize(
    ("name", "options", "stop", "state"),
    [
        ("gunicorn sync", "", signal.SIGABRT, "R"),
        ("gunicorn gevent", "", signal.SIGQUIT, "R"),
        ("uvicorn h11", "--timeout-graceful-shutdown 0", signal.SIGINT, "R"),
        ("gunicorn gthread", "--max-requests 1", None, "E"),
        ("uvicorn h11", "--limit-max-requests 1", None, "E"),
    ],
)
def test_only_an_exit_that_cuts_a_handler_short_leaves_its_record(
    table, hooked_environment, tmp_path, name, options, stop, state
):
    with serve(name, f"{SERVERS[name]} {options}", hooked_environment, tmp_path) as server:
        client = Client(server.port, tmp_path)
        client.send("first", label="256.7")
        worker = record(table).split()[1]
        if stop is None:
            client.open_gate("first")
        else:
            os.kill(int(worker.partition("-")[0]), stop)
        wait_until(lambda: not identity.is_other_running(worker), "the worker did not exit")
    assert record(table)[0] == state
