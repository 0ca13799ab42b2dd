"""Installs the hook in the test process, where many of the modules that it patches are already loaded."""

import re
import socket
import tempfile
from pathlib import Path

import pytest

import decree_hook
from decree_hook import addresses, context, direct, files, monotonic, ticking

_problems = []
with tempfile.TemporaryDirectory() as _directory:
    Path(_directory, "token").write_text("5a" * 32)
    decree_hook.install(_directory, _problems.append)
context.process.serving = True

# These modules import the hook's servers, which must load after the hook is installed.
from client import Client  # noqa: E402
from decree_hook.calls import trust  # noqa: E402
from serving import SERVERS, serve  # noqa: E402
from sidecar import running  # noqa: E402
from support import stage  # noqa: E402


@pytest.fixture(autouse=True)
def _no_patch_fails():
    yield
    assert _problems == [""]


@pytest.fixture(autouse=True)
def _monotonic_clock_of_a_new_process(monkeypatch):
    monkeypatch.setattr(monotonic, "_offset", None)
    ticking.detector.reset()


@pytest.fixture(params=[1, 2, 3])
def generator(request, monkeypatch):
    """Runs a test with commands of each generator before 4, which has other values."""
    monkeypatch.setattr("support.GENERATOR", request.param)
    return request.param


@pytest.fixture
def generator_4(monkeypatch):
    monkeypatch.setattr("support.GENERATOR", 4)


@pytest.fixture
def pass_time(monkeypatch):
    """Stops the clock that ends grace periods, and returns a function that moves it forward."""
    seconds = [0.0]
    monkeypatch.setattr(context, "monotonic", lambda: seconds[0])
    return lambda duration: seconds.__setitem__(0, seconds[0] + duration)


@pytest.fixture
def sidecar():
    with running() as server:
        yield server


@pytest.fixture
def service():
    with running() as server:
        server.port = server.server_address[1]
        yield server


@pytest.fixture
def only_loopback_is_resolved(monkeypatch):
    resolve = socket.getaddrinfo

    def getaddrinfo(host, *args, **kwargs):
        assert host in ("127.0.0.1", b"127.0.0.1")
        return resolve(host, *args, **kwargs)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


@pytest.fixture
def proxy(monkeypatch):
    """A server that the proxy variables name, with a password."""
    with running() as server:
        for name in ("no_proxy", "NO_PROXY", "all_proxy", "ALL_PROXY"):
            monkeypatch.delenv(name, raising=False)
        for name in ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, server.origin.replace("//", "//user:password@"))
        yield server


@pytest.fixture
def direct_calls(tmp_path, monkeypatch):
    """Returns a function that reads the reports of direct calls, by the names of their files."""
    (tmp_path / "status").mkdir()
    monkeypatch.setattr(files, "directory", str(tmp_path))
    monkeypatch.setattr(addresses, "_known", None)
    monkeypatch.setattr(direct, "_written", {})
    return lambda: {path.name: path.read_text() for path in (tmp_path / "status").iterdir()}


@pytest.fixture
def blocked(direct_calls, tmp_path):
    """Returns a function that reads the positions of the commands with a refused call, by their offsets."""
    path = tmp_path / "blocked"
    path.write_bytes(b"")
    trust.publish.cache_clear()
    return lambda: {found.start(): int(found[1]) for found in re.finditer(rb"([0-9]+)\n", path.read_bytes())}


@pytest.fixture(scope="session")
def hook_directory(tmp_path_factory):
    return tmp_path_factory.mktemp("hook")


@pytest.fixture(scope="session")
def hooked_environment(hook_directory):
    return stage(hook_directory)


@pytest.fixture(scope="session", params=SERVERS)
def server(request, hooked_environment, tmp_path_factory):
    """Each supported server in turn. All tests share one process of it."""
    name = request.param
    with serve(name, SERVERS[name], hooked_environment, tmp_path_factory.mktemp("server")) as started:
        yield started


@pytest.fixture
def client(server, tmp_path):
    with Client(server.port, tmp_path) as client:
        yield client
