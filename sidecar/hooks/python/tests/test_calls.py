import asyncio
import http.client
import socket
import urllib.request
from contextlib import closing
from contextvars import copy_context

import aiohttp
import httpx
import httpx2
import pytest
import requests

from decree_hook import addresses, files
from sidecar import running
from support import TIMEOUT, command, read

FORGED = {"Decree-Command": "99"}


def with_urllib(url, headers):
    urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=TIMEOUT).close()


def with_requests(url, headers):
    requests.get(url, headers=headers, timeout=TIMEOUT)


def with_httpx(url, headers):
    httpx.get(url, headers=headers, timeout=TIMEOUT, follow_redirects=True, verify=False)


def with_httpx2(url, headers):
    httpx2.get(url, headers=headers, timeout=TIMEOUT, follow_redirects=True, verify=False)


def with_async_httpx(url, headers):
    async def call():
        async with httpx.AsyncClient(timeout=TIMEOUT, follow_redirects=True, verify=False) as client:
            await client.get(url, headers=headers)

    asyncio.run(call())


def with_aiohttp(url, headers, connector=aiohttp.TCPConnector):
    async def call():
        async with aiohttp.ClientSession(connector=connector(), timeout=aiohttp.ClientTimeout(TIMEOUT)) as session:
            await session.get(url, headers=headers)

    asyncio.run(call())


CLIENTS = [with_urllib, with_requests, with_httpx, with_httpx2, with_async_httpx, with_aiohttp]


@pytest.mark.parametrize("call", CLIENTS)
def test_a_call_to_an_upstream_gets_the_mark_of_its_caller(sidecar, call):
    with command():
        call(sidecar.upstream, {})
        call(sidecar.upstream.replace("127.0.0.1", "localhost"), FORGED)
    with read():
        call(sidecar.upstream, FORGED)
    call(sidecar.upstream, {})
    assert sidecar.marks() == ["7", "7", "none", "none"]


@pytest.mark.parametrize("call", CLIENTS)
def test_other_paths_other_hosts_and_redirects_get_no_mark(sidecar, call, monkeypatch):
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _host, *args, **kwargs: resolve("127.0.0.1", *args, **kwargs))
    with command():
        call(f"{sidecar.origin}/v1/status?/v1/upstreams/llm", {})
        call(sidecar.upstream.replace("127.0.0.1", "other.test"), {})
        call(f"{sidecar.upstream}/redirect", {})
    assert sidecar.marks() == [None, None, "7", None]


def test_a_call_through_a_unix_socket_is_marked_whatever_its_host(tmp_path):
    path = str(tmp_path / "s")

    class UnixConnection(http.client.HTTPConnection):
        def connect(self):
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(TIMEOUT)
            self.sock.connect(path)

    with running(path) as sidecar, command():
        with closing(UnixConnection("sidecar")) as connection:
            connection.request("GET", "/v1/upstreams/llm")
            connection.getresponse().read()
        with httpx.Client(transport=httpx.HTTPTransport(uds=path, verify=False)) as client:
            client.get(sidecar.upstream)
        with_aiohttp(sidecar.upstream, {}, lambda: aiohttp.UnixConnector(path))
    assert sidecar.marks() == ["7", "7", "7"]


@pytest.mark.parametrize(
    "create",
    [
        lambda: httpx2.AsyncClient(limits=httpx2.Limits(max_connections=1), timeout=TIMEOUT, verify=False),
        lambda: aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1), timeout=aiohttp.ClientTimeout(TIMEOUT)),
    ],
    ids=["httpx2", "aiohttp"],
)
def test_a_call_that_waits_for_a_pooled_connection_keeps_its_mark(sidecar, create):
    async def call(client, caller):
        with caller():
            response = await client.get(f"{sidecar.upstream}/{caller.__name__}")
            if isinstance(response, aiohttp.ClientResponse):
                await response.read()

    async def main():
        async with create() as client:
            await asyncio.gather(*(call(client, caller) for caller in (command, read, command, read)))

    asyncio.run(main())
    seen = sorted((path.rpartition("/")[2], marks) for _, path, _, marks in sidecar.calls)
    assert seen == [("command", ["7"])] * 2 + [("read", ["none"])] * 2


@pytest.mark.parametrize("call", CLIENTS)
def test_a_barrier_read_gets_the_mark_of_its_caller(sidecar, call):
    with command():
        call(f"{sidecar.origin}/v1/barrier?timeout=1", {})
        call(f"{sidecar.origin}/orders", {"Decree-Read": "barrier"})
        call(f"{sidecar.origin}/v1/barriers", {})
    assert sidecar.marks() == ["7", "7", None]


@pytest.fixture
def service(sidecar, tmp_path, monkeypatch):
    """Makes `sidecar` the class's proxy, and returns the origin of a Service that leads to it."""
    port = sidecar.server_address[1]
    (tmp_path / "addresses").write_text(f"[::]:{port},localhost:{port}")
    monkeypatch.setattr(files, "directory", str(tmp_path))
    monkeypatch.setattr(addresses, "_known", None)
    monkeypatch.setenv("DECREE_CLASS_ADDRESSES", f"web:80, Shop.test:{port},$(UNSET)")
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _host, *args, **kwargs: resolve("127.0.0.1", *args, **kwargs))
    return f"http://shop.test:{port}"


@pytest.mark.parametrize("call", CLIENTS)
def test_a_commands_read_of_its_own_class_is_marked_from_generator_5(sidecar, service, call):
    with command(generator=5):
        call(f"{sidecar.origin}/orders", FORGED)
        call(f"{service}/orders", {})
    for caller in (command(generator=4), command(generator=7, position="load"), read()):
        with caller:
            call(f"{service}/orders", {})
    assert sidecar.marks() == ["7", "7", None, None, None]


@pytest.mark.parametrize("call", CLIENTS)
def test_a_read_of_another_host_or_port_is_not_marked(sidecar, service, call):
    with running() as other, command(generator=7):
        call(f"{other.origin}/orders", {})
        call(service.replace("shop.test", "shop.test.example"), {})
    assert other.marks() + sidecar.marks() == [None, None]


@pytest.mark.usefixtures("service")
def test_an_address_may_omit_the_default_port_and_end_with_a_dot():
    assert [addresses.is_own_class("WEB.", port) for port in (None, 80, 8080)] == [True, True, False]


def test_the_grace_period_of_the_mark_begins_when_the_handler_ends(sidecar, pass_time):
    with command(generator=6) as request:
        request.responded = True
        pass_time(15)
        with_urllib(sidecar.upstream, {})
        context = copy_context()
    for seconds in (9, 2):
        pass_time(seconds)
        context.run(with_urllib, sidecar.upstream, {})
    assert sidecar.marks() == ["7", "7", "none"]


def test_a_read_during_a_replay_is_not_marked_as_a_command(sidecar):
    with command(generator=6, position="read"):
        with_urllib(sidecar.upstream, {})
    assert sidecar.marks() == ["none"]
