"""From generator 8 on, every HTTP request of a command goes to the sidecar, unless its address stays direct."""

import asyncio
import http.client
import io
import json
import os
import socket
import ssl
import struct
import threading
import urllib.error
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import aiohttp
import botocore.config
import botocore.exceptions
import botocore.session
import httpx
import httpx2
import pytest
import requests
import urllib3

from decree_hook.calls import trust
from decree_hook.routes import Routes
from http_clients import BODY, CLIENTS, every_client
from sidecar import running
from support import TIMEOUT, command, read, recording

BANK = "https://bank.test"
# Much shorter than the delay of a slow sidecar.
SHORT = 0.002

pytestmark = pytest.mark.usefixtures("only_loopback_is_resolved", "blocked")


def decree_headers(server):
    return [name for headers in server.headers for name in headers if name.lower().startswith("decree")]


@pytest.mark.parametrize(
    ("host", "port", "is_direct"),
    [
        ("localhost", 80, True),
        ("127.8.0.1", 6379, True),
        ("0:0::1", 80, True),
        ("0.0.0.0", 80, True),
        ("::", 80, True),
        ("127.0.0.1", 9100, False),
        ("127.0.0.1.test", 80, False),
        ("Cache.Test.", 6379, True),
        ("cache.test", 6380, False),
        ("fd00:0::1", 25, True),
    ],
)
def test_the_first_rule_for_an_address_wins(host, port, is_direct):
    routes = Routes.parse("127.0.0.1:1 a=http://a.test +[::1]:9100 -localhost:* -cache.test:6379 -[fd00::1]:25")
    assert routes.leaves_direct((host,), port) == is_direct


@every_client
def test_any_request_goes_to_the_default_upstream_and_a_prefix_comes_first(sidecar, direct_calls, post):
    with recording(sidecar, "-model.test:*", llm="https://model.test/v1"):
        assert post("https://model.test/v1/ask", f"{BANK}/a%20b?c=d") == f"{BANK}/a%20b?c=d"
    assert sidecar.calls == [("POST", f"/v1/upstreams/{path}", BODY, ["7"]) for path in ("llm/ask", "_/a%20b?c=d")]
    assert sidecar.header("decree-origin") == ["https://model.test", BANK]
    assert sidecar.header("decree-proxy") == sidecar.header("decree-detached") == [None, None]
    assert list(direct_calls()) == ["trust.pem"]


@every_client
def test_a_connection_that_a_read_has_opened_carries_no_call_of_a_command(sidecar, service, post):
    url = f"{service.origin}/v1/barrier/pay"
    with recording(sidecar, label="-"):
        post((url,), url, (url,))
    assert (sidecar.paths(), sidecar.header("decree-detached")) == (["/v1/upstreams/_/v1/barrier/pay"], ["1"])
    assert (len(service.calls), decree_headers(service)) == (2, [])


@every_client
def test_a_direct_address_gets_no_header_even_after_a_redirect(sidecar, service, direct_calls, blocked, post):
    sidecar.away = f"{service.origin}/pay"
    with recording(sidecar, f"-localhost:{service.port}"):
        post("http://bank.test/away", f"{service.origin}/v1/upstreams/a")
    assert (service.paths(), decree_headers(service)) == (["/pay", "/v1/upstreams/a"], [])
    assert (sidecar.paths(), direct_calls(), blocked()) == (["/v1/upstreams/_/away"], {}, {})


@every_client
def test_a_redirect_to_another_server_is_routed_too(sidecar, post):
    sidecar.away = "http://other.test/pay"
    with recording(sidecar):
        post(f"{BANK}/away")
    assert sidecar.header("decree-origin") == [BANK, "http://other.test"]


@every_client
def test_the_sidecar_gets_the_clients_proxy_which_still_carries_direct_calls(sidecar, proxy, blocked, post):
    with recording(sidecar, "-cache.test:80"):
        post(f"{BANK}/pay", "http://bank.test/pay", sidecar.upstream, "http://cache.test/a")
    # The test's urllib3 client has no password.
    expected = proxy.origin if post is CLIENTS["urllib3"] else proxy.origin.replace("//", "//user:password@")
    assert sidecar.header("decree-proxy") == [expected, expected, None]
    assert (proxy.paths(), decree_headers(proxy), blocked()) == (["http://cache.test/a"], [], {})


@pytest.mark.parametrize("client", CLIENTS)
def test_the_sidecar_gets_the_time_limits_and_the_client_has_none(client):
    with running(slow=True) as sidecar, recording(sidecar):
        CLIENTS[client](f"{BANK}/pay", sidecar.upstream, timeout=SHORT)
    assert sidecar.header("decree-timeout") == ["head=2, pause=2" + ", total=2" * ("aiohttp" in client)] * 2


def test_the_default_timeout_of_sockets_is_a_limit_too():
    with running(slow=True) as sidecar, recording(sidecar):
        connection = http.client.HTTPSConnection("bank.test")
        requests.get(BANK)
        # The server's sockets must not get the default.
        sidecar.RequestHandlerClass = type("Handler", (sidecar.RequestHandlerClass,), {"timeout": TIMEOUT})
        socket.setdefaulttimeout(SHORT)
        try:
            connection.request("GET", "/")
            assert connection.getresponse().read() == urllib3.PoolManager().request("GET", BANK).data == b"{}"
        finally:
            socket.setdefaulttimeout(None)
    assert sidecar.header("decree-timeout") == [None, "head=2, pause=2", "head=2, pause=2"]


ERRORS = {
    "urllib": (TimeoutError, urllib.error.URLError),
    "urllib3": (urllib3.exceptions.ReadTimeoutError, urllib3.exceptions.MaxRetryError),
    "requests": (requests.ReadTimeout, requests.ConnectionError),
    "httpx": (httpx.ReadTimeout, httpx.ConnectError),
    "httpx2": (httpx2.ReadTimeout, httpx2.ConnectError),
    "aiohttp": (aiohttp.SocketTimeoutError, aiohttp.ClientConnectorError),
}


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("has_proxy", [False, True], ids=["no proxy", "proxy"])
def test_the_sidecars_error_becomes_the_clients_own(request, sidecar, client, has_proxy):
    if has_proxy:
        request.getfixturevalue("proxy")
    errors = ERRORS[client.removeprefix("async ").partition(" ")[0]]
    for kind, error in zip(("timeout", "connect"), errors):
        with recording(sidecar), pytest.raises(error) as caught:
            CLIENTS[client](f"{BANK}/fail/{kind}")
        assert caught.type is error
    assert "The service is away." in str(caught.value)


def test_generator_7_gets_neither_the_new_headers_nor_errors(sidecar):
    with command(generator=7, routes=sidecar.routes(bank=BANK)):
        assert requests.get(f"{BANK}/fail/connect", timeout=TIMEOUT).status_code == 502
    assert sorted(decree_headers(sidecar)) == ["decree-accept-stream", "decree-command", "decree-origin"]


def in_jobs():
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda number: requests.get(f"{BANK}/{number}"), range(4)))


async def in_tasks():
    async with httpx.AsyncClient(verify=False) as client:
        await asyncio.gather(*(client.get(f"{BANK}/{number}") for number in range(4)))


@pytest.mark.parametrize("call", [in_jobs, lambda: asyncio.run(in_tasks())], ids=["jobs", "tasks"])
def test_parallel_work_has_distinct_and_repeatable_tags(call):
    def tags():
        with running() as sidecar, recording(sidecar):
            call()
        return {path: headers["decree-task"] for (_, path, *_), headers in zip(sidecar.calls, sidecar.headers)}

    first = tags()
    assert len(set(first.values())) == 4
    assert tags() == first


def test_a_tag_uses_no_entropy(sidecar):
    def draw(calls):
        with recording(sidecar):
            for _ in range(calls):
                requests.get(BANK)
            return os.urandom(8)

    assert draw(2) == draw(0)
    assert sidecar.header("decree-task") == ["0bacc4bf84d429741f57585cf472822b"] * 2


def test_uploads_cookies_and_head_work(sidecar):
    async def upload():
        async with aiohttp.ClientSession() as session:
            await session.put(BANK, data=io.BytesIO(BODY), expect100=True)
            await session.head(BANK)

    with recording(sidecar):
        requests.put(BANK, iter([BODY[:3], BODY[3:]]))
        requests.put(BANK, io.BytesIO(BODY), headers={"Expect": "100-continue"})
        httpx.put(BANK, content=iter([BODY]), verify=False)
        asyncio.run(upload())
        assert requests.head(BANK).headers["content-length"] == "2"
        assert requests.get(f"{BANK}/login").url == f"{BANK}/home"
    assert [body for method, _, body, _ in sidecar.calls if method == "PUT"] == [BODY] * 4
    assert sidecar.header("cookie")[-1] == "user=ann"


def test_an_explicit_connect_does_not_reach_the_host(sidecar):
    with closing(http.client.HTTPSConnection("bank.test")) as connection, recording(sidecar):
        connection.connect()
        connection.sock.settimeout(9)
        with pytest.raises(ConnectionRefusedError, match=r"bank\.test:443"):
            connection.send(b"raw")
        connection.request("GET", "/")
        assert connection.getresponse().read() == b"{}"
    assert sidecar.header("decree-timeout") == ["head=9000, pause=9000"]


def test_a_read_reaches_the_host_after_a_commands_explicit_connect(sidecar, service):
    with closing(http.client.HTTPConnection(*service.server_address)) as connection:
        with recording(sidecar):
            connection.connect()
        with read():
            connection.request("GET", "/")
            connection.getresponse().read()
    assert (sidecar.paths(), service.paths()) == ([], ["/"])


def test_requests_through_a_unix_socket_are_not_routed(sidecar, tmp_path):
    path = str(tmp_path / "s")

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(path)

    class Pool(urllib3.HTTPConnectionPool):
        ConnectionCls = type("Connection", (urllib3.connection.HTTPConnection,), {"connect": connect})

    plain = type("Connection", (http.client.HTTPConnection,), {"connect": connect})("docker")
    client = httpx.Client(transport=httpx.HTTPTransport(uds=path, verify=False))
    with running(path) as daemon, Pool("docker") as pool, closing(plain), client, recording(sidecar):
        pool.request("GET", "/info")
        plain.request("GET", "/info")
        plain.getresponse().read()
        client.get("http://docker/info")
    assert (sidecar.paths(), daemon.paths(), decree_headers(daemon)) == ([], ["/info"] * 3, [])


def test_a_call_through_the_sidecars_unix_socket_delegates_its_time_limit(sidecar, tmp_path):
    path = str(tmp_path / "s")
    with running(path, slow=True) as local, closing(http.client.HTTPConnection("sidecar")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(path)
        connection.sock.settimeout(SHORT)
        for _ in range(2):
            with recording(sidecar):
                connection.request("GET", "/v1/upstreams/llm")
                assert connection.getresponse().read() == b"{}"
    assert local.header("decree-timeout") == ["head=2, pause=2"] * 2


def aws_client(name, **options):
    config = botocore.config.Config(read_timeout=SHORT, retries={"total_max_attempts": 1})
    credentials = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    return botocore.session.Session().create_client(name, "us-east-1", config=config, **credentials, **options)


def frame(text):
    def with_checksum(data):
        return data + struct.pack(">I", zlib.crc32(data))

    fields = {b":message-type": b"event", b":event-type": b"contentBlockDelta"}
    headers = b"".join(b"%c%b\7\0%c%b" % (len(name), name, len(value), value) for name, value in fields.items())
    content = headers + json.dumps({"contentBlockIndex": 0, "delta": {"text": text}}).encode()
    return with_checksum(with_checksum(struct.pack(">II", 16 + len(content), len(headers))) + content)


def test_botocore_reads_each_frame_as_it_arrives(sidecar):
    has_read = threading.Event()
    sidecar.streams["converse-stream"] = [frame("a"), partial(has_read.wait, 2 * TIMEOUT), frame("b") + frame("c")]
    texts = []
    with recording(sidecar):
        for event in aws_client("bedrock-runtime").converse_stream(modelId="m")["stream"]:
            texts.append(event["contentBlockDelta"]["delta"]["text"])
            has_read.set()
    assert (texts, sidecar.header("decree-accept-stream")) == (["a", "b", "c"], ["1"])


@pytest.mark.parametrize("uses_base_url", [False, True])
def test_botocore_uploads_and_raises_its_own_errors(uses_base_url):
    with running(slow=True) as sidecar, recording(sidecar):
        client = aws_client("s3", endpoint_url=sidecar.upstream if uses_base_url else BANK)
        client.put_object(Bucket="b", Key="empty", Body=io.BytesIO(BODY))
        with pytest.raises(botocore.exceptions.ReadTimeoutError):
            client.get_object(Bucket="b", Key="fail/timeout")
        with pytest.raises(botocore.exceptions.EndpointConnectionError):
            client.get_object(Bucket="b", Key="fail/connect")
    assert BODY in sidecar.calls[0][2]
    assert sidecar.marks() == ["7"] * 3


def pem(kind, text):
    return f"-----BEGIN {kind}-----\n{text}\n-----END {kind}-----\n"


@pytest.fixture
def default_ca_file(tmp_path, monkeypatch):
    for variable in trust.VARIABLES:
        monkeypatch.delenv(variable, raising=False)
    paths = ssl.get_default_verify_paths()._replace(openssl_cafile=str(tmp_path / "default.pem"))
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    return tmp_path / "default.pem"


def test_the_first_https_call_publishes_certificates_but_no_key(
    sidecar, direct_calls, default_ca_file, tmp_path, monkeypatch
):
    default_ca_file.write_text(pem("CERTIFICATE", "default") + pem("CERTIFICATE", "0"))
    for number, variable in enumerate(trust.VARIABLES):
        path = tmp_path / variable / "ca.pem"
        path.parent.mkdir()
        path.write_text(pem("PRIVATE KEY", "secret") + pem("CERTIFICATE", number))
        monkeypatch.setenv(variable, f"/missing:{path.parent}" if variable == "SSL_CERT_DIR" else str(path))
    with recording(sidecar):
        urllib3.request("GET", "http://bank.test")
        assert direct_calls() == {}
        urllib3.request("GET", BANK)
    assert direct_calls() == {"trust.pem": "".join(pem("CERTIFICATE", text) for text in (*range(5), "default"))}
    assert (tmp_path / "status/trust.pem").stat().st_mode & 0o777 == 0o644


def test_the_published_certificates_are_limited(direct_calls, default_ca_file):
    certificates = [pem("CERTIFICATE", letter * (1 << 20)) for letter in "abcde"]
    default_ca_file.write_text("".join(certificates))
    trust.publish()
    assert direct_calls() == {"trust.pem": "".join(certificates[:3])}
