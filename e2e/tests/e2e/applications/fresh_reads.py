"""A counter whose increments can be slow, and a list of their times. Each copy has its own gate."""

import json
import os
import random
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

lock, stamps = threading.Lock(), []
# The hook leaves a seeded generator alone.
delays = random.Random(os.getpid())


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def reply(self, value):
        body = json.dumps(value).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/load":
            stamps[:] = json.loads(body)
            return self.reply({})
        while self.path.endswith("/gated") and not Path(f"gate-{os.getpid()}").exists():
            time.sleep(0.01)
        if self.path.endswith("/uneven"):
            time.sleep(delays.uniform(0, 0.15))
        if "/other/" in self.path:
            return self.reply({"count": 0})
        with lock:
            stamps.append(0 if self.path.endswith("/gated") else time.time())
            count = len(stamps)
        return self.reply({"count": count})

    def do_GET(self):
        since = float(self.path.partition("?")[2] or 0)
        with lock:
            changes = [number for number, stamp in enumerate(stamps) if stamp >= since]
            state = {"count": len(stamps), "time": time.time(), "changes": changes}
        self.reply(stamps if self.path == "/save" else {"count": state["count"]} if self.path == "/count" else state)


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
