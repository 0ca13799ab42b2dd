"""Keeps bookings in the SQLite database that the argument names, or in memory. A parent process replaces its worker.

| Request | Effect |
| --- | --- |
| `POST /bookings` | Adds a booking |
| `POST /late` | Responds, and adds one a little later |
| `POST /await-next` | Responds, and adds one once a later `POST /bookings` has arrived |
| `GET /bookings` | Lists them |
| `GET /open` | Marks the first one as seen, although it is a read |
| `GET /recycle` | Stops accepting, responds, and ends the worker process after its last handler |

`WORKERS` sets the number of worker processes. With `SEED`, the first start adds a booking with a random name.
"""

import json
import os
import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

arrived = threading.Event()
lock = threading.Lock()


def run(sql, *values):
    with lock:
        return database.execute(sql, values).fetchall()


def book(name):
    run("insert into bookings (name) values (?)", name)


class Bookings(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def reply(self):
        body = json.dumps(run("select name, seen from bookings") if self.command == "GET" else "ok").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path == "/open":
            run("update bookings set seen = 1 where id = 1")
        if self.path == "/recycle":
            server.shutdown()
        self.reply()

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/bookings":
            book("prompt")
            arrived.set()
            return self.reply()
        arrived.clear()
        self.reply()
        if self.path == "/late":
            time.sleep(0.4)
        else:
            arrived.wait()
        book(self.path[1:])


server = ThreadingHTTPServer(("", int(os.environ["PORT"])), Bookings)
workers = 0
while os.fork():
    workers += 1
    if workers == int(os.environ.get("WORKERS", "1")):
        os.wait()
        workers -= 1
database = sqlite3.connect([*sys.argv, ":memory:"][1], timeout=60, isolation_level=None, check_same_thread=False)
run("pragma journal_mode = wal")
run("pragma synchronous = off")
run("create table if not exists bookings (id integer primary key, name text, seen integer default 0)")
if "SEED" in os.environ and not run("select * from bookings"):
    book(os.urandom(8).hex())
server.serve_forever(0.05)
for thread in threading.enumerate():
    if "process_request" in thread.name:
        thread.join(10)
os._exit(0)
