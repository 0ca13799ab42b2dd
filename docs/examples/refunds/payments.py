"""A slow stand-in for a payment service. It pays once for each Idempotency-Key, and remembers who asked."""

import json
import os
import queue
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_hex
from typing import Any

PAYMENT_SECONDS = 6
WATCH_SECONDS = 120

refunds: dict[str, dict[str, Any]] = {}
lock = threading.Lock()
watchers: list[queue.SimpleQueue[str]] = []


def pay(key: str, request: dict[str, Any], caller: str) -> dict[str, Any]:
    # A repeat waits here until the first request is paid.
    with lock:
        if key not in refunds:
            print(f"paying order {request['order']} for {caller}", flush=True)
            while watchers:
                watchers.pop().put(caller)
            time.sleep(PAYMENT_SECONDS)
            refunds[key] = {"id": f"re_{token_hex(4)}", **request, "callers": []}
        refunds[key]["callers"].append(caller)
        return {"id": refunds[key]["id"]}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.respond(json.dumps(pay(self.headers["Idempotency-Key"], request, self.headers["User-Agent"])))

    def do_GET(self) -> None:
        """`/next-caller` waits for a payment to begin, and names its caller. Any other path lists the refunds."""
        if self.path == "/next-caller":
            watcher = queue.SimpleQueue[str]()
            watchers.append(watcher)
            self.respond(watcher.get(timeout=WATCH_SECONDS))
        else:
            self.respond("".join(json.dumps(refund) + "\n" for refund in list(refunds.values())))

    def respond(self, body: str) -> None:
        try:
            self.send_response(200)
            self.send_header("Content-Length", str(len(body.encode())))
            self.end_headers()
            self.wfile.write(body.encode())
        except ConnectionError:
            print("the caller is gone", flush=True)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Prints nothing, because `pay` has printed the payment."""


address = (os.environ.get("BIND", "127.0.0.1"), int(os.environ.get("PORT", "8000")))
ThreadingHTTPServer(address, Handler).serve_forever()
