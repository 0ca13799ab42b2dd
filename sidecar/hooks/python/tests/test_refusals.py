"""From generator 8 on, a command's TCP traffic that the sidecar cannot record is refused before a byte is sent."""

import asyncio
import datetime
import http.client
import logging.handlers
import smtplib
import socket
import ssl
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

import aiohttp
import anyio
import gevent.socket
import pytest
import uvloop
import websockets.asyncio.client
import websockets.asyncio.server
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from OpenSSL import SSL

from connectors import CONNECTORS
from http_clients import every_client
from sidecar import running
from stores import REFUSED, store
from support import ENTROPY, TIMEOUT, TOKEN, command, read, recording

pytestmark = pytest.mark.usefixtures("blocked")
every_loop = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


@pytest.fixture(scope="module")
def server_tls(tmp_path_factory):
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=test")
    dates = datetime.datetime(2020, 1, 1), datetime.datetime(2021, 1, 1)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *dates).sign(key, hashes.SHA256())
    encoding = serialization.Encoding.PEM
    private = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path = tmp_path_factory.mktemp("tls") / "server.pem"
    path.write_bytes(private + certificate.public_bytes(encoding))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    return context


@pytest.fixture(params=["plain", "tls"])
def tls(request, server_tls):
    """The contexts of the server and of the client, if any."""
    return (server_tls, ssl._create_unverified_context()) if request.param == "tls" else (None, None)


def test_a_refusal_marks_the_command_and_names_the_address(sidecar, direct_calls, blocked):
    with store() as server, recording(sidecar, position=4099), pytest.raises(ConnectionRefusedError) as caught:
        socket.create_connection(("localhost", server.port))
    assert caught.value.strerror == (
        f"Decree refused this command's connection to localhost:{server.port}, because every replica would repeat it. "
        "The command's earlier changes and calls stand. Send the effect from a subscription, or add the address to "
        "allowDirect if repeating it is harmless."
    )
    assert blocked() == {72: 4099}
    assert direct_calls() == {f"direct-localhost_{server.port}": f"refused localhost {server.port} POST /\n"}


@pytest.mark.parametrize("name", CONNECTORS)
def test_a_new_connection_is_refused_unless_its_address_stays_direct(sidecar, service, direct_calls, blocked, name):
    with recording(sidecar, f"-127.0.0.1:{service.port}"):
        CONNECTORS[name]("localhost", service.port)
    assert (blocked(), direct_calls()) == ({}, {})
    with recording(sidecar):
        if name == "socket":
            CONNECTORS[name]("localhost", service.port)  # `connect_ex` returns its error.
        else:
            with pytest.raises(OSError):
                CONNECTORS[name]("localhost", service.port)
    assert list(blocked().values()) == [7]


SENDS = {
    "send": lambda sock: sock.send(b"no\n"),
    "sendall": lambda sock: sock.sendall(b"no\n"),
    "file": lambda sock: sock.makefile("wb", 0).write(b"no\n"),
}


@pytest.mark.parametrize("send", SENDS.values(), ids=SENDS)
def test_only_a_command_of_generator_8_cannot_write_to_a_kept_connection(sidecar, tls, send):
    with store(tls[0]) as server:
        sock = socket.create_connection(server.server_address)
        with tls[1].wrap_socket(sock) if tls[1] else sock as sock:
            with recording(sidecar), pytest.raises(ConnectionRefusedError, match=REFUSED):
                send(sock)
            for caller in (read(), command(generator=7), recording(sidecar, "-localhost:*")):
                with caller:
                    sock.sendall(b"yes\n")
                    sock.recv(100)
    assert server.received == [b"yes\n"] * 3


def test_a_kept_connection_of_pyopenssl_is_refused(sidecar, server_tls):
    with store(server_tls) as server, socket.create_connection(server.server_address) as sock:
        connection = SSL.Connection(SSL.Context(SSL.TLS_CLIENT_METHOD), sock)
        connection.set_connect_state()
        with recording(sidecar), pytest.raises(ConnectionRefusedError, match=REFUSED):
            connection.sendall(b"no\n")
        connection.sendall(b"yes\n")
        connection.recv(100)
    assert server.received == [b"yes\n"]


def test_duplicates_and_gevents_sockets_are_refused_too(sidecar):
    with store() as server, socket.create_connection(server.server_address) as sock:
        with sock.dup() as duplicate, gevent.socket.create_connection(server.server_address) as green:
            for send in (duplicate.send, lambda data: sock.sendmsg([data]), green.send, green.sendall):
                with recording(sidecar), pytest.raises(ConnectionRefusedError, match=REFUSED):
                    send(b"no\n")
        with recording(sidecar), pytest.raises(ConnectionRefusedError, match=REFUSED):
            gevent.socket.create_connection(server.server_address)


@every_loop
def test_a_kept_transport_refuses_a_write_but_stays_usable_and_closes(sidecar, blocked, tls, run):
    async def main():
        reader, writer = await asyncio.open_connection(*server.server_address, ssl=tls[1])
        for write in (writer.write, lambda data: writer.writelines([data])):
            with recording(sidecar), pytest.raises(ConnectionRefusedError, match=REFUSED):
                write(b"no\n")
        writer.write(b"yes\n")
        await reader.readline()
        with recording(sidecar, position=8):
            writer.close()
            await writer.wait_closed()

    with store(tls[0]) as server:
        run(main())
    assert (server.received, list(blocked().values())) == ([b"yes\n"], [7])


@every_loop
def test_a_kept_stream_of_anyio_refuses_a_write_and_closes(sidecar, blocked, tls, run):
    async def main():
        stream = await anyio.connect_tcp(*server.server_address, ssl_context=tls[1])
        with recording(sidecar, position=8):
            await stream.aclose()
        stream = await anyio.connect_tcp(*server.server_address, ssl_context=tls[1])
        with recording(sidecar), pytest.raises((ConnectionRefusedError, anyio.BrokenResourceError)):
            await stream.send(b"no\n")
        await anyio.aclose_forcefully(stream)

    with store(tls[0]) as server:
        run(main())
    assert (server.received, list(blocked().values())) == ([], [7])


@every_loop
def test_of_unix_sockets_only_a_databases_is_refused(sidecar, tmp_path, run):
    database, other = str(tmp_path / ".s.PGSQL.5433"), str(tmp_path / "s")
    driver = {"__name__": "redis.connection", "asyncio": asyncio}
    exec("async def connect(path): await asyncio.open_unix_connection(path)", driver)

    async def main():
        _, kept = await asyncio.open_unix_connection(database)
        with recording(sidecar), closing(kept):
            with pytest.raises(ConnectionRefusedError, match="localhost:5433"):
                kept.write(b"no")
            with pytest.raises(ConnectionRefusedError, match="localhost:6379"):
                await driver["connect"](other)
            _, writer = await asyncio.open_unix_connection(other)
            writer.write(b"\n")
            writer.close()

    with running(database), running(other):
        run(main())


def test_a_kept_smtp_client_cannot_send_but_can_quit(sidecar, blocked):
    with store(greeting=b"220 Hello\n") as server:
        sender, idle = (smtplib.SMTP(*server.server_address, "client") for _ in range(2))
        with recording(sidecar), pytest.raises(smtplib.SMTPServerDisconnected):
            sender.sendmail("a@a.test", "b@b.test", "Hello")
        with recording(sidecar, position=8):
            idle.quit()
    assert (server.received, list(blocked().values())) == ([b"quit\r\n"], [7])


def test_an_accepted_socket_is_not_refused_even_with_the_number_of_a_closed_connection(sidecar, blocked):
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        with socket.create_connection(listener.getsockname()) as closed:
            number = closed.fileno()
        with listener.accept()[0] as accepted, recording(sidecar):
            assert accepted.fileno() == number
            accepted.sendall(b"yes")
        assert (client.recv(3), blocked()) == (b"yes", {})


def test_telemetry_the_sidecar_and_the_own_class_are_left_alone(sidecar, service, direct_calls, blocked, monkeypatch):
    with store() as own:
        monkeypatch.setenv("DECREE_CLASS_ADDRESSES", f"localhost:{own.port}")
        with recording(sidecar):
            logging.handlers.HTTPHandler(f"127.0.0.1:{service.port}", "/log", "POST").handle(logging.makeLogRecord({}))
            with closing(logging.handlers.SocketHandler(*service.server_address)) as handler:
                handler.handle(logging.makeLogRecord({}))
                assert handler.sock is not None
            for address in (sidecar.server_address, own.server_address):
                socket.create_connection(address).close()
    assert (sidecar.calls, direct_calls(), blocked()) == ([], {}, {})


@every_client
def test_an_upgrade_is_refused(sidecar, service, blocked, post):
    with recording(sidecar), pytest.raises(Exception, match=REFUSED):
        post(service.origin, headers={"Upgrade": "websocket"})
    assert (service.calls, sidecar.calls, list(blocked().values())) == ([], [], [7])


@every_loop
def test_a_kept_websocket_refuses_a_message_and_closes(sidecar, blocked, run):
    received = []

    async def collect(connection):
        async for message in connection:
            received.append(message)

    async def main():
        async with websockets.asyncio.server.serve(collect, "127.0.0.1", 0) as server, aiohttp.ClientSession() as http:
            url = f"ws://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for connect, method in ((websockets.asyncio.client.connect, "send"), (http.ws_connect, "send_str")):
                sender, idle = await connect(url), await connect(url)
                with recording(sidecar), pytest.raises((ConnectionError, websockets.ConnectionClosed)):
                    await getattr(sender, method)("no")
                with recording(sidecar, position=8):
                    await sender.close()
                    await idle.close()

    run(main())
    assert (received, list(blocked().values())) == ([], [7])


def test_after_a_detached_handlers_response_a_connection_is_only_reported(sidecar, service, direct_calls):
    errors = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.connect(other)
            self.send_response_only(200)
            self.end_headers()
            self.connect(service)

        def connect(self, target):
            with socket.socket() as sock:
                errors.append(sock.connect_ex(target.server_address) != 0)

    headers = {"decree-hook": f"{TOKEN} 8 7 1 {ENTROPY} - - key 0", "decree-hook-routes": sidecar.routes()}
    with store() as other, HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        with closing(http.client.HTTPConnection(*server.server_address)) as connection:
            connection.request("POST", "/", headers=headers)
            thread.join(TIMEOUT)
    assert errors == [True, False]
    assert sorted(line.split()[::2] for line in direct_calls().values()) == [
        ["refused", str(other.port), "/"],
        ["tcp", str(service.port), "/"],
    ]
