"""Appends to a file after its response, as soon as the file `gate` exists."""

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from wsgiref.types import StartResponse, WSGIEnvironment

ROWS = Path(os.environ["DECREE_DIR"], "rows")
ROWS.touch()


def app(request: WSGIEnvironment, start_response: StartResponse) -> Iterator[bytes]:
    is_write = request["REQUEST_METHOD"] == "POST"
    body = json.dumps(None if is_write else {"rows": ROWS.read_text(), "worker": os.getpid()}).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    yield body
    if is_write:
        while not Path("gate").exists():
            time.sleep(0.05)
        with ROWS.open("a") as rows:
            rows.write(request["PATH_INFO"].removeprefix("/jobs/"))
