"""Counts orders in memory, or in the SQLite database that the second argument names.

| First argument | Behavior |
| --- | --- |
| `pooled` | Keeps the database open |
| `per-request` | Opens it for each request |
| `wal` | Keeps it open in WAL mode. `POST /checkpoint` fails if a checkpoint is busy. |
| `prefork` | Serves from a worker process, which `GET /recycle` replaces behind the same socket |
"""

import os
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

MODE = sys.argv[1]
DATABASE = sys.argv[2] if len(sys.argv) > 2 else ":memory:"


def connect():
    database = sqlite3.connect(DATABASE, timeout=60, isolation_level=None)
    database.execute("create table if not exists orders (id integer primary key)")
    return database


class Shop(BaseHTTPRequestHandler):
    pool = None

    def log_message(self, *_):
        pass

    def reply(self, status=200):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self):
        self.reply()
        if self.path == "/recycle":
            os._exit(0)

    def do_POST(self):
        if self.pool:
            self.pool.execute("insert into orders default values")
        else:
            with closing(connect()) as database:
                database.execute("insert into orders default values")
        is_busy = self.path == "/checkpoint" and self.pool.execute("pragma wal_checkpoint(full)").fetchone()[0]
        self.reply(409 if is_busy else 200)


if MODE != "per-request":
    Shop.pool = connect()
if MODE == "wal":
    Shop.pool.executescript("pragma journal_mode = wal; pragma busy_timeout = 0")
server = HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Shop)
while MODE == "prefork" and os.fork():
    os.wait()
server.serve_forever()
