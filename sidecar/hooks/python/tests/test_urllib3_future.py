"""urllib3-future, under requests and under niquests. `requirements.in` says why these tests are usually skipped."""

import asyncio
import io

import pytest
import requests

from sidecar import running
from stores import REFUSED
from support import command, read, recording

niquests = pytest.importorskip("niquests")
BANK = "https://bank.test"

pytestmark = pytest.mark.usefixtures("only_loopback_is_resolved", "blocked")
every_library = pytest.mark.parametrize("library", [requests, niquests], ids=["requests", "niquests"])


@every_library
def test_calls_are_routed_or_marked_without_the_clients_time_limit(library):
    with running(slow=True) as sidecar, library.Session() as session:
        with recording(sidecar):
            for url in (f"{BANK}/pay?a=1", sidecar.upstream):
                response = session.post(url, data=io.BytesIO(b"x"), timeout=0.002)
                assert (response.url, response.content) == (url, b"{}")
        with read():
            session.post(sidecar.upstream)
    assert sidecar.calls[:2] == [("POST", f"/v1/upstreams/{path}", b"x", ["7"]) for path in ("_/pay?a=1", "llm")]
    assert sidecar.header("decree-timeout") == ["head=2, pause=2", "head=2, pause=2", None]
    assert (sidecar.header("decree-origin"), sidecar.marks()[2]) == ([BANK, None, None], "none")


@every_library
def test_cookies_redirects_streams_and_kept_connections_work(sidecar, service, library):
    sidecar.streams["lines"] = [b"a\n", b"b\n"]
    with library.Session() as session:
        session.get(service.origin)
        with recording(sidecar):
            assert session.get(f"{BANK}/login").url == f"{BANK}/home"
            for _ in range(12):
                assert list(session.get(f"{service.origin}/lines", stream=True).iter_lines()) == [b"a", b"b"]
        session.get(service.origin)
    assert (sidecar.header("cookie")[:2], service.marks()) == ([None, "user=ann"], [None, None])


@every_library
def test_the_sidecar_gets_the_proxy_and_its_errors_become_the_clients_own(sidecar, proxy, library):
    url = proxy.origin.replace("//", "//user:password@")
    for kind, error in (("timeout", library.ReadTimeout), ("connect", library.ConnectionError)):
        with recording(sidecar), pytest.raises(error, match="The service is away") as caught:
            library.get(f"{BANK}/fail/{kind}", proxies={"https": url})
        assert caught.type is error
    assert (set(sidecar.header("decree-proxy")), proxy.calls) == ({url}, [])


@every_library
def test_a_call_of_generator_7_is_direct_and_reported(sidecar, service, direct_calls, library):
    with command(generator=7, routes=sidecar.routes(bank=service.origin)):
        library.post(service.origin)
    assert (sidecar.calls, service.marks(), list(direct_calls())) == ([], [None], [f"direct-127.0.0.1_{service.port}"])


def test_the_asynchronous_client_is_refused_unless_it_needs_no_routing(sidecar, service):
    async def main():
        async with niquests.AsyncSession() as session:
            with recording(sidecar, "-localhost:*"):
                await session.post(service.origin)
                await session.post(sidecar.upstream)
            with recording(sidecar), pytest.raises(Exception, match=REFUSED):
                await session.post(service.origin)

    asyncio.run(main())
    assert (service.marks(), sidecar.marks()) == ([None], ["7"])
