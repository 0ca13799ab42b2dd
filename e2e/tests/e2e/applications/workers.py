"""A WSGI application that keeps orders in the SQLite file `DATABASE`. A POST adds one, and any request lists them."""

import json
import os
import sqlite3
import time
import uuid
from contextlib import closing


def run(sql, *values):
    with closing(sqlite3.connect(os.environ["DATABASE"], timeout=60, isolation_level=None)) as database:
        return database.execute(sql, values).fetchall()


def application(environ, start_response):
    if environ["REQUEST_METHOD"] == "POST":
        run("insert into orders values (?, ?)", str(uuid.uuid4()), time.time())
    body = json.dumps(run("select * from orders")).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


run("create table if not exists orders (id text, created real)")
