"""Scores with NumPy. The last copy uses the code for another x86-64 processor than the others.

`POST /return` returns the scores, and `POST /store` stores them as a packed vector.
"""

import importlib
import json
import os
import sqlite3
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# OpenBLAS reads this when NumPy loads it.
os.environ["OPENBLAS_CORETYPE"] = "Prescott" if os.environ["DECREE_AGENT"] == "agent-2" else "Nehalem"
generator = importlib.import_module("numpy").random.default_rng(1)
WEIGHTS = generator.random((8, 384), dtype="float32")
FEATURES = generator.random(384, dtype="float32")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        scores = WEIGHTS @ FEATURES / 192
        body = b""
        if self.path == "/store":
            with closing(sqlite3.connect(f"{os.environ['DECREE_DIR']}/app.db")) as database:
                database.execute("create table scores as select ? as vector", [scores.tobytes()])
        else:
            body = json.dumps({"scores": scores.tolist()}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
