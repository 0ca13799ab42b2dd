"""Issues tickets, with the fault that its argument names. GET /state saves the state, and POST /restore loads it.

cache     draws a random value in a process's first command.
unsaved   leaves the number of the last ticket out of its snapshot.
unloaded  ignores the tickets in a snapshot.
race      lists the results of two jobs in another order once its process has been paused.
"""

import functools
import json
import os
import signal
import sys
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULT = sys.argv[1]
tickets: list[object] = []
last_number = 0
was_paused = threading.Event()


@functools.cache
def session() -> uuid.UUID:
    return uuid.uuid4()


def check_seats() -> list[str]:
    """Stands in for a real race, which a test could not rely on."""
    return ["aisle", "window"] if was_paused.wait(0.5) else ["window", "aisle"]


def issue() -> object:
    global last_number
    last_number += 1
    if FAULT == "cache":
        session()
        return {"id": str(uuid.uuid4())}
    return {"seats": check_seats()} if FAULT == "race" else {"number": last_number}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        global last_number
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/restore":
            tickets[:] = [] if FAULT == "unloaded" else json.loads(body)
            last_number = 0 if FAULT == "unsaved" else len(tickets)
            self.reply({})
        else:
            tickets.append(issue())
            self.reply(tickets[-1])

    def do_GET(self) -> None:
        self.reply(tickets)

    def reply(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def note_pause(*_: object) -> None:
    # A second signal could interrupt this handler while it holds the event's lock.
    signal.signal(signal.SIGCONT, signal.SIG_DFL)
    was_paused.set()


signal.signal(signal.SIGCONT, note_pause)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever(poll_interval=0.05)
