"""Makes one mistake on each route. Every response is empty, so only the stored data shows it.

| Request | Effect |
| --- | --- |
| `POST /orders/NAME` | Stores the name under the next row ID |
| `POST /buffered` | Stores an order only at SIGTERM |
| `POST /counted` | Stores a counter that is in memory |
| `POST /uploads` | Stores an absolute path |
| `POST /pids` | Stores the process ID |
| `POST /lines` | Appends to a file in the working directory |
| `POST /refunds` | Calls the URL in `BANK` |
| `POST /quotes/ID` | Stores the answer of that URL |
| `POST /mails` | Sends a line to the `HOST:PORT` in `MAIL`, and responds with 503 if that fails |
| `POST /sessions` | Rewrites a file in the working directory |
| `POST /mcp` | Opens a session |
| `GET /report` | Takes a while, and changes nothing |

With `STAMP`, every start stores its time. With `DATABASE`, it connects to that `HOST:PORT`.
"""

import itertools
import os
import signal
import socket
import sqlite3
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import ProxyHandler, build_opener

DIRECTORY = os.environ["DECREE_DIR"]
buffered: list[str] = []
counter = itertools.count()


def store(table: str, value: str | float) -> None:
    with closing(sqlite3.connect(f"{DIRECTORY}/app.db", timeout=60)) as database, database:
        database.execute(f"create table if not exists {table} (id integer primary key, value)")
        database.execute(f"insert into {table} (value) values (?)", [value])


def call_bank() -> str:
    with build_opener(ProxyHandler({})).open(os.environ["BANK"], b"") as response:
        return str(response.read().decode())


def connect(variable: str) -> socket.socket:
    host, port = os.environ[variable].split(":")
    return socket.create_connection((host, int(port)))


def save_and_exit(*_: object) -> None:
    for order in buffered:
        store("orders", order)
    os._exit(0)


class Handler(BaseHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass

    def reply(self, status: int = 200) -> None:
        self.send_response(status)
        if self.path == "/mcp":
            self.send_header("Mcp-Session-Id", "1")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self) -> None:
        time.sleep(0.1)
        self.reply()

    def do_POST(self) -> None:
        match self.path.split("/")[1:]:
            case ["orders", name]:
                store("orders", name)
            case ["buffered"]:
                buffered.append("a buffered order")
            case ["counted"]:
                store("counts", next(counter))
            case ["uploads"]:
                store("uploads", f"{DIRECTORY}/model.bin")
            case ["pids"]:
                store("pids", os.getpid())
            case ["lines"]:
                with open("orders.jsonl", "a") as file:
                    file.write("{}\n")
            case ["refunds"]:
                call_bank()
            case ["quotes", _]:
                store("quotes", call_bank())
            case ["mails"]:
                try:
                    with connect("MAIL") as connection:
                        connection.sendall(b"HELO shop\r\n")
                except OSError:
                    self.reply(503)
                    return
            case ["sessions"]:
                with open("session.json", "w") as file:
                    file.write("{}")
        self.reply()


if "STAMP" in os.environ:
    store("starts", time.time())
if "DATABASE" in os.environ:
    server = connect("DATABASE")
signal.signal(signal.SIGTERM, save_and_exit)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
