"""Ways to open a TCP connection without an HTTP client."""

import asyncio
import smtplib
import socket

import anyio
import pytest
import uvloop


async def open_connection(host, port):
    _, writer = await asyncio.open_connection(host, port)
    writer.close()
    await writer.wait_closed()


async def connect_with_anyio(host, port):
    await (await anyio.connect_tcp(host, port)).aclose()


def resolve_and_connect(host, port):
    address = socket.getaddrinfo(host, port, socket.AF_INET)[0][4]
    with socket.socket() as sock:
        sock.connect_ex(address)


def greet_with_smtplib(host, port):
    with pytest.raises(smtplib.SMTPServerDisconnected):
        smtplib.SMTP(host, port, "client", timeout=0.02)


CONNECTORS = {
    "smtplib": greet_with_smtplib,
    "socket": resolve_and_connect,
    "asyncio": lambda *address: asyncio.run(open_connection(*address)),
    "uvloop": lambda *address: uvloop.run(open_connection(*address)),
    "anyio": lambda *address: asyncio.run(connect_with_anyio(*address)),
    "anyio on uvloop": lambda *address: uvloop.run(connect_with_anyio(*address)),
}
