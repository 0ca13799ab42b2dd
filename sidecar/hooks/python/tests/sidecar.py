"""Plays the sidecar's local API, with a model behind it."""

import os
import socket
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from support import TIMEOUT

os.environ["no_proxy"] = "*"

EVENTS = b"".join(b'data: {"choices":[{"delta":{"content":"%c"}}]}\n\n' % c for c in b"abc") + b"data: [DONE]\n\n"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with suppress(ConnectionError):  # A client need not read the response.
            super().handle()

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.calls.append((self.command, self.path, body, self.headers.get_all("decree-command")))
        if self.path.endswith("/hang"):
            self.server.stopping.wait(TIMEOUT)
            return
        if self.server.slow:
            time.sleep(0.05)
        if self.path.endswith("/redirect"):
            self.respond(303, b"", location="/elsewhere")
        elif self.path.endswith("/embeddings") and self.headers["x-stainless-retry-count"] == "0":
            self.respond(500, b"")
        else:
            self.respond(200, EVENTS if b'"stream":true' in body else b"{}")

    do_GET = do_POST

    def respond(self, status, body, **headers):
        self.send_response_only(status)
        for name, value in {"content-type": "application/json", "content-length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        size = 7 if self.server.slow else 1000
        for start in range(0, len(body), size):
            self.wfile.write(body[start : start + size])
            time.sleep(0.001)


class Sidecar(ThreadingTCPServer):
    """Lists the requests that it receives. A first attempt to create an embedding fails."""

    daemon_threads = True

    def __init__(self, path, slow):
        self.address_family = socket.AF_UNIX if path else socket.AF_INET
        super().__init__(path or ("127.0.0.1", 0), Handler)
        self.calls, self.slow, self.stopping = [], slow, threading.Event()
        self.origin = "http://sidecar" if path else f"http://127.0.0.1:{self.server_address[1]}"
        self.upstream = f"{self.origin}/v1/upstreams/llm"

    def marks(self):
        return [marks and ",".join(marks) for *_, marks in self.calls]


@contextmanager
def running(path=None, slow=False):
    """Serves on loopback or on the Unix socket `path`. If `slow`, it responds late and in small pieces."""
    with Sidecar(path, slow) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.stopping.set()
            server.shutdown()
