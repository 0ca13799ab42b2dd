"""For each POST, charges the order at the bank, and stores the receipt in its pod's Redis. A GET lists the orders."""

import json
import os
import signal
import socket
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen


class Redis:
    def __init__(self, host: str) -> None:
        self.stream = socket.create_connection((host, 6379)).makefile("rwb")
        self.lock = threading.Lock()

    def run(self, *words: str) -> str:
        """Sends a command whose reply is an integer or a string."""
        request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        with self.lock:
            self.stream.write(request.encode())
            self.stream.flush()
            line = self.stream.readline().decode().strip()
            if line == "$-1":
                return ""
            if line.startswith("$"):
                return self.stream.read(int(line[1:]) + 2).decode().removesuffix("\r\n")
        if not line.startswith(":"):
            raise ConnectionError(f"Redis replied {line!r}")
        return line[1:]


def wait_for_redis() -> Redis:
    while True:
        try:
            return Redis("localhost")
        except ConnectionRefusedError:
            time.sleep(0.1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond([json.loads(line) for line in kept.run("GET", "orders").splitlines()])

    def do_POST(self) -> None:
        name = self.rfile.read(int(self.headers["Content-Length"]))
        with urlopen("http://bank:8000/charges", name) as response:
            receipt = response.read().decode()
        # One connection is the command's own, and goes to the pod's address. The other was opened at start-up.
        own = Redis(os.environ["POD_IP"])
        with own.stream:
            number = own.run("INCR", "count")
        order = {"name": name.decode(), "receipt": receipt, "number": number, "id": str(uuid.uuid4())}
        kept.run("APPEND", "orders", json.dumps(order) + "\n")
        self.respond(order)

    def respond(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


signal.signal(signal.SIGTERM, signal.default_int_handler)
kept = wait_for_redis()
ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
