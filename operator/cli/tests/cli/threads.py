"""Counts the requests to /threads/ID. With the argument "shared", all threads use one counter.

With a second argument, the copy of that name counts /threads/a only after another request.
"""
import json
import os
import sys
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

counts: Counter[str] = Counter()
has_counted = threading.Event()
is_delayed = len(sys.argv) > 2 and sys.argv[2] in Path(os.environ["DECREE_DIR"]).parts


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, body: object) -> None:
        data = json.dumps(body, sort_keys=True).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        self.respond(counts)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", "0")))
        counter = "all" if sys.argv[1] == "shared" else self.path
        if is_delayed and self.path == "/threads/a":
            has_counted.wait()
        counts[counter] += 1
        number = counts[counter]
        has_counted.set()
        self.respond({"number": number})

    def log_message(self, format: str, *args: object) -> None:
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
