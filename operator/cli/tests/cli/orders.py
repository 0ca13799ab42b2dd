"""An order service with the usual causes of divergence. It uses only the standard library.

Its arguments are the names of orders that it rejects with 503.
"""
import json
import os
import random
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

AGENT = os.environ["DECREE_AGENT"]
orders = []
# Equal in every copy, but in another order.
SHUFFLED = dict(sorted({"a": 1, "b": 2}.items(), reverse=AGENT.endswith("1")))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, body, status=200, headers=()):
        data = json.dumps(body).encode()
        self.send_response(status)
        for name, value in [("Content-Length", len(data)), ("X-Response-Time", AGENT), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if self.path == "/write/silently":
            orders.append(random.random())
            self.respond({"count": len(orders)})
        elif self.path == "/write/order":
            orders.append(str(uuid.uuid4()))
            self.respond({"id": orders[-1]})
        elif self.path == "/write/login":
            self.respond({}, headers=[("Set-Cookie", f"id=private-{uuid.uuid4()}")])
        elif self.path == "/write/timed":
            self.respond({"elapsed": int(AGENT[-1])})
        elif self.path == "/write/shuffled":
            self.respond(SHUFFLED)
        elif self.path == "/write/named" and body in sys.argv[1:]:
            self.respond({}, 503)
        elif self.path == "/write/named":
            orders.append(body)
            self.respond({})
        elif self.path == "/write/admin":
            self.respond({}, 200 if self.headers["Cookie"] else 403)
        else:
            self.respond({"query": body, "orders": orders})

    def do_GET(self):
        if self.path == "/events":
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.end_headers()
            self.wfile.write(b"data: first\n\n")
            self.rfile.read()
        elif self.path == "/echo":
            self.send_response(101)
            self.send_header("Connection", "upgrade")
            self.send_header("Upgrade", "echo")
            self.end_headers()
            for line in self.rfile:
                self.wfile.write(line)
        elif self.path == "/shuffled":
            self.respond(SHUFFLED)
        elif self.path == "/timed":
            self.respond({"runs": [{"id": order, "elapsed": int(AGENT[-1])} for order in orders]})
        elif self.path == "/now":
            self.respond({"now": time.time(), "count": len(orders)})
        else:
            self.respond({"orders": orders})

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
