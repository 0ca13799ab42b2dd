"""From generator 7 on, a command's request goes to the sidecar if its URL matches a route."""

import asyncio
import http.client
import socket
from contextlib import closing

import aiohttp
import httpx
import openai
import pytest
import requests

from decree_hook.routes import Routes, Url
from http_clients import BODY, CLIENTS, every_client
from sidecar import running
from support import TIMEOUT, command, read

MODEL = "https://model.test/v1"

pytestmark = pytest.mark.usefixtures("only_loopback_is_resolved")


def routed(sidecar, prefix=MODEL, **options):
    return command(**{"generator": 7, **options}, routes=sidecar.routes(llm=prefix))


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("https://model.test/v1", "llm"),
        ("HTTPS://Model.Test:443/v1/?a=%2F", "llm/?a=%2F"),
        ("https://model.test/v1?a=/b", "llm?a=/b"),
        ("https://model.test/v1/a%2Fb//c", "llm/a%2Fb//c"),
        ("https://model.test/v1/files/7", "files/7"),
        ("https://model.test/v1/filesystem", "llm/filesystem"),
        ("http://[::1]:81/", "root/"),
        ("http://bücher.test/a", "books/a"),
        ("https://model.test/v10", None),
        ("https://model.test/V1", None),
        ("https://model.test/v1%2Fa", None),
        ("https://model.test:8443/v1", None),
        ("http://model.test:443/v1", None),
        ("https://model.test.example/v1", None),
        ("https://model.test@example.test/v1", None),
    ],
)
def test_the_longest_prefix_of_whole_segments_matches(url, expected):
    header = f"[::1]:7070 llm={MODEL} files={MODEL}/files root=http://[::1]:81 books=http://xn--bcher-kva.test"
    result = Routes.parse(header).resolve(Url.parse(url))
    assert (result and result.origin + result.target) == (expected and f"http://[::1]:7070/v1/upstreams/{expected}")


@pytest.mark.parametrize("header", ["", "a:b llm=http://a", "127.0.0.1:1 llm", "127.0.0.1:1 llm=ftp://a"])
def test_a_malformed_header_has_no_routes(header):
    assert Routes.parse(header) is None


@every_client
@pytest.mark.parametrize("has_proxy", [False, True], ids=["no proxy", "proxy"])
def test_a_matching_request_goes_to_the_sidecar_and_keeps_its_url(request, sidecar, direct_calls, post, has_proxy):
    proxy = request.getfixturevalue("proxy") if has_proxy else None
    headers = {"Authorization": "Bearer key", "Decree-Origin": "https://forged.test", "Decree-Command": "99"}
    origins = ["https://model.test", "http://model.test:8080"]
    for origin in origins:
        url = f"{origin}/v1/a%20b?c=d%26e"
        with routed(sidecar, f"{origin}/v1"):
            assert post(url, url, headers=headers) == url
    assert sidecar.calls == [("POST", "/v1/upstreams/llm/a%20b?c=d%26e", BODY, ["7"])] * 4
    assert sidecar.header("decree-origin") == sorted(origins * 2, reverse=True)
    for seen in sidecar.headers:
        assert seen.get_all("host") == [sidecar.origin.removeprefix("http://")]
        assert (seen["authorization"], seen["proxy-authorization"]) == ("Bearer key", None)
        assert seen["decree-accept-stream"] == "1"
    assert direct_calls() == {}
    assert proxy is None or proxy.calls == []


@every_client
def test_reads_and_other_paths_stay_direct_in_the_same_pool(sidecar, post):
    with running() as service, routed(sidecar, f"{service.origin}/v1"):
        url = f"{service.origin}/v1/ask"
        post((url,), url, (url,), f"{service.origin}/v2", url, (url,))
    assert sidecar.paths() == ["/v1/upstreams/llm/ask"] * 2
    assert service.paths() == ["/v1/ask", "/v1/ask", "/v2", "/v1/ask"]
    assert not [name for headers in service.headers for name in headers if name.lower().startswith("decree")]


@every_client
def test_loads_older_generators_and_upgrades_are_not_routed(sidecar, post):
    with running() as service:
        for options in ({"generator": 6}, {"position": "load"}, {"position": "read"}):
            with routed(sidecar, service.origin, **options):
                post(f"{service.origin}/ask")
        with routed(sidecar, service.origin):
            post(f"{service.origin}/ask", headers={"Upgrade": "websocket"})
    assert (sidecar.calls, service.marks()) == ([], [None] * 4)


@pytest.mark.parametrize("client", [name for name in CLIENTS if name != "urllib3"])
def test_cookies_and_relative_redirects_use_the_applications_url(sidecar, client):
    with routed(sidecar):
        assert CLIENTS[client](f"{MODEL}/login") == f"{MODEL}/home"
    assert sidecar.paths() == ["/v1/upstreams/llm/login", "/v1/upstreams/llm/home"]
    assert sidecar.header("cookie") == [None, "user=ann"]


@every_client
def test_a_proxy_gets_no_call_for_the_sidecar_but_all_others(sidecar, proxy, post, monkeypatch):
    monkeypatch.setenv("DECREE_API", sidecar.origin.removeprefix("http://"))
    with routed(sidecar):
        post(sidecar.upstream, (sidecar.upstream,), f"{sidecar.origin}/v1/status", "http://other.test/v1/upstreams/llm")
    with command(generator=6):
        post(sidecar.upstream)
    assert sidecar.marks() == ["7", "none", None, "7"]
    assert sidecar.header("decree-accept-stream") == ["1", None, None, None]
    assert sidecar.header("decree-origin") == sidecar.header("proxy-authorization") == [None] * 4
    assert (proxy.paths(), proxy.marks()) == (["http://other.test/v1/upstreams/llm"], [None])
    assert proxy.header("proxy-authorization") != [None]


def test_one_connection_of_http_client_alternates_between_its_host_and_the_sidecar(sidecar):
    with running() as service, closing(http.client.HTTPConnection(*service.server_address, TIMEOUT)) as connection:
        for caller in (read(), routed(sidecar, service.origin), read(), routed(sidecar, service.origin)):
            with caller:
                connection.request("POST", "/ask", BODY)
                assert connection.getresponse().read() == b"{}"
    assert (sidecar.marks(), service.marks()) == (["7", "7"], [None, None])


def test_a_routed_call_fails_with_the_clients_own_errors(sidecar):
    async def post():
        async with aiohttp.ClientSession() as session:
            await session.post(MODEL)

    with routed(sidecar), pytest.raises(requests.Timeout):
        requests.post(f"{MODEL}/hang", timeout=(TIMEOUT, 0.02))
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        with command(generator=7, routes=f"127.0.0.1:{refusing.getsockname()[1]} llm={MODEL}"):
            with pytest.raises(requests.ConnectionError):
                requests.post(MODEL)
            with pytest.raises(httpx.ConnectError):
                httpx.post(MODEL, verify=False)
            with pytest.raises(aiohttp.ClientConnectorError):
                asyncio.run(post())


def test_the_openai_client_needs_no_base_url(sidecar, monkeypatch):
    monkeypatch.delenv("OPENAI_BASE_URL", raising=False)
    with openai.OpenAI(api_key="key") as client, routed(sidecar, "https://api.openai.com"):
        client.chat.completions.create(model="m", messages=[])
    assert sidecar.paths() == ["/v1/upstreams/llm/v1/chat/completions"]
    assert sidecar.header("authorization") == ["Bearer key"]
