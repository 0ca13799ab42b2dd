"""The reports of what a command does past the sidecar: its calls, and under `decree dev` its files."""

import os
import random
import socket
import time
from contextlib import suppress

import pytest
import requests
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor, SpanExporter

from connectors import CONNECTORS
from decree_hook import direct
from http_clients import every_client, with_urllib
from sidecar import running
from support import TIMEOUT, command, in_command, read


def refund(**options):
    return command(target="/refunds/7?key=secret", **options)


@every_client
def test_a_request_on_a_pooled_connection_is_reported_by_its_name(direct_calls, service, post):
    url = f"http://LocalHost:{service.port}/pay?card=1"
    with refund():
        post((url,), url)
    assert direct_calls() == {f"direct-localhost_{service.port}": f"http localhost {service.port} POST /refunds/7\n"}


@every_client
@pytest.mark.filterwarnings("ignore:System time is way off")
def test_a_new_connection_is_reported_as_its_request_and_not_by_its_proxy(direct_calls, proxy, post):
    with refund():
        post("http://bank.test/pay")
        with suppress(Exception):  # The proxy opens no tunnel.
            post("https://mail.test/send")
    assert direct_calls() == {
        "direct-bank.test_80": "http bank.test 80 POST /refunds/7\n",
        "direct-mail.test_443": "https mail.test 443 POST /refunds/7\n",
    }


@every_client
def test_only_a_commands_calls_past_the_sidecar_are_reported(direct_calls, sidecar, service, post, monkeypatch):
    monkeypatch.setenv("DECREE_CLASS_ADDRESSES", f"localhost:{service.port}")
    for generator in (2, 7):
        with command(generator=generator):
            post(sidecar.upstream, f"{sidecar.origin}/v1/barrier", service.origin)
    for caller in (read(), command(generator=7, position="load"), command(generator=7, position="read")):
        with caller:
            post(sidecar.origin)
    assert direct_calls() == {}


@pytest.mark.parametrize("connect", CONNECTORS.values(), ids=CONNECTORS)
def test_another_connection_is_reported_by_its_name(direct_calls, service, connect):
    with read():
        connect("127.0.0.1", service.port)
    with refund(generator=7):
        connect("localhost", service.port)
    assert direct_calls() == {f"direct-localhost_{service.port}": f"tcp localhost {service.port} POST /refunds/7\n"}


def test_unix_sockets_and_datagrams_are_not_reported(direct_calls, tmp_path, service):
    path = str(tmp_path / "s")
    with running(path), socket.socket(socket.AF_UNIX) as unix, socket.socket(type=socket.SOCK_DGRAM) as udp, refund():
        unix.connect(path)
        udp.connect(service.server_address)
    assert direct_calls() == {}


def test_an_exporter_is_not_reported_but_a_traced_call_is(direct_calls, service):
    class Exporter(SpanExporter):
        def export(self, spans):
            requests.post(service.origin, timeout=TIMEOUT)

    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(Exporter()))
    traced = provider.get_tracer("test").start_as_current_span("pay")
    in_command(traced(lambda: None))
    assert (len(service.calls), direct_calls()) == (1, {})
    in_command(provider.get_tracer("test").start_as_current_span("pay")(lambda: with_urllib(service.origin)))
    assert list(direct_calls()) == [f"direct-127.0.0.1_{service.port}"]


def test_a_file_is_rewritten_once_a_minute_and_addresses_are_limited(direct_calls, pass_time):
    def call(target, host):
        with command(target=target):
            direct.report("tcp", host, 25)

    for number in range(40):
        call("/first", f"host{number}")
    assert len(direct_calls()) == 32
    for seconds, expected in ((59, "/first"), (1, "/later")):
        pass_time(seconds)
        call("/later", "host0")
        assert direct_calls()["direct-host0_25"] == f"tcp host0 25 POST {expected}\n"


def test_odd_names_stay_within_one_line_of_one_file(direct_calls, tmp_path):
    with command(target="/a b\n\xe9"):
        for host in ("::1", "../" + "x" * 200, "a\nb", "a b", ""):
            direct.report("tcp", host, 25)
    assert set(direct_calls()) == {"direct-__1_25", f"direct-.._{'x' * 97}_25"}
    assert direct_calls()["direct-__1_25"] == "tcp ::1 25 POST /a%20b%0A%E9\n"
    assert (tmp_path / "status/direct-__1_25").stat().st_mode & 0o777 == 0o644


def test_a_report_changes_no_value_and_its_failure_is_ignored(direct_calls, tmp_path):
    def observe(host):
        if host:
            direct.report("tcp", host, 25)
        return time.time(), time.monotonic(), time.perf_counter(), random.random(), os.urandom(4)

    expected = in_command(lambda: observe(None), generator=7)
    assert in_command(lambda: observe("a"), generator=7) == expected
    (tmp_path / "status/direct-a_25").unlink()
    (tmp_path / "status").rmdir()
    assert in_command(lambda: observe("b"), generator=7) == expected
