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
LARGEST_RECORDED = bytes(16 << 20)
# The step of a stream that closes the connection without the last chunk.
BREAK = object()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = property(lambda self: self.server.address_family == socket.AF_INET)

    def handle(self):
        with suppress(ConnectionError):  # A client need not read the response.
            super().handle()

    def do_POST(self):
        body = self.read_body()
        self.server.calls.append((self.command, self.path, body, self.headers.get_all("decree-command")))
        self.server.headers.append(self.headers)
        script = self.server.streams.get(self.path.rpartition("/")[2])
        if script is not None:
            self.stream(script)
            return
        if self.path.endswith("/hang"):
            self.server.stopping.wait(TIMEOUT)
            return
        if self.server.slow:
            time.sleep(0.05)
        if "/fail/" in self.path:
            self.respond(502, b"{}", **{"decree-error": f"{self.path.rpartition('/')[2]} The service is away."})
        elif self.path.endswith("/away"):
            self.respond(302, b"", location=self.server.away)
        elif self.path.endswith("/redirect"):
            self.respond(303, b"", location="/elsewhere")
        elif self.path.endswith("/login"):
            self.respond(302, b"", location="home", **{"set-cookie": "user=ann"})
        elif self.path.endswith("/empty"):
            self.respond(200, b"")
        elif self.path.endswith("/largest"):
            self.respond(200, LARGEST_RECORDED)
        elif self.path.endswith("/embeddings") and self.headers["x-stainless-retry-count"] == "0":
            self.respond(500, b"")
        else:
            self.respond(200, EVENTS if b'"stream":true' in body else b"{}")

    do_GET = do_CONNECT = do_HEAD = do_PUT = do_POST

    def read_body(self):
        if self.headers["transfer-encoding"] != "chunked":
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        return b"".join(iter(lambda: self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2], b""))

    def stream(self, script):
        self.send_response_only(200)
        self.send_header("content-type", "text/event-stream")
        self.send_header("transfer-encoding", "chunked")
        name = self.path.rpartition("/")[2]
        self.send_header("decree-stream", {"lines": "lines", "converse-stream": "frames"}.get(name, "events"))
        if name == "quiet":
            self.send_header("decree-quiet", "1")
        self.end_headers()
        for step in script:
            if step is BREAK:
                self.close_connection = True
                return
            if callable(step):
                step()
            else:
                self.wfile.write(b"%x\r\n%b\r\n" % (len(step), step))
        self.wfile.write(b"0\r\n\r\n")

    def respond(self, status, body, **headers):
        self.send_response_only(status)
        for name, value in {"content-type": "application/json", "content-length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "HEAD":
            return
        size = max(7 if self.server.slow else 1000, len(body) // 64)
        for start in range(0, len(body), size):
            self.wfile.write(body[start : start + size])
            time.sleep(0.001)


class Sidecar(ThreadingTCPServer):
    """Lists the requests that it receives. A first attempt to create an embedding fails.

    `streams` maps the last segment of a path to the steps of its response: chunks, functions to call, or `BREAK`.
    A path that ends with `/away` is redirected to the URL in `away`.
    """

    daemon_threads = True

    def __init__(self, path, slow):
        self.address_family = socket.AF_UNIX if path else socket.AF_INET
        super().__init__(path or ("127.0.0.1", 0), Handler)
        self.calls, self.slow, self.stopping = [], slow, threading.Event()
        self.headers, self.streams, self.away = [], {}, None
        self.origin = "http://sidecar" if path else f"http://127.0.0.1:{self.server_address[1]}"
        self.upstream = f"{self.origin}/v1/upstreams/llm"

    def routes(self, *rules, **prefixes):
        """Returns the header that routes these upstreams to this server, with these rules about addresses."""
        entries = [f"{name}={url}" for name, url in prefixes.items()]
        return " ".join([self.origin.removeprefix("http://"), *entries, *rules])

    def paths(self):
        return [path for _, path, *_ in self.calls]

    def header(self, name):
        return [headers[name] for headers in self.headers]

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
