"""Approves payments until an account has spent its limit. It keeps them in memory, and knows nothing of Decree."""

import json
import os
import signal
import sys
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

LIMIT = 1000

approved: list[dict[str, Any]] = []
lock = threading.Lock()


def decide(payment: object) -> tuple[int, object]:
    match payment:
        case {"account": str(account), "amount": int(amount)} if amount > 0:
            spent = sum(earlier["amount"] for earlier in approved if earlier["account"] == account)
            if spent + amount > LIMIT:
                return 402, {"approved": False, "limit": LIMIT}
            code = uuid.uuid4().hex[:16]
            approved.append({"account": account, "amount": amount, "code": code})
            return 201, {"approved": True, "limit": LIMIT, "code": code}
    return 400, {"error": "send an account and a positive, whole amount"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with lock:
            if self.path == "/health":
                self.respond(200, {})
            elif self.path == "/state":
                self.respond(200, approved)
            else:
                self.respond(404, {"error": "not found"})

    def do_POST(self) -> None:
        try:
            body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        except (ValueError, RecursionError):
            self.respond(400, {"error": "send JSON"})
            return
        with lock:
            if self.path == "/payments":
                self.respond(*decide(body))
            elif self.path == "/restore":
                approved[:] = body
                self.respond(200, {})
            else:
                self.respond(404, {"error": "not found"})

    def respond(self, status: int, value: object) -> None:
        body = f"{json.dumps(value)}\n".encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Logs nothing, because health checks would fill the log."""


if __name__ == "__main__":
    # A container's first process ignores SIGTERM unless it has a handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    address = os.environ.get("BIND", "127.0.0.1"), int(os.environ.get("PORT", "8000"))
    ThreadingHTTPServer(address, Handler).serve_forever()
