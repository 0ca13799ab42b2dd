"""Counts the reasons for the rules' decisions. The tutorial adds this class to an engine that has a history."""

import os
import threading
from collections import Counter

import waitress
from flask import Flask, abort, request
from flask.typing import ResponseReturnValue

from payments import read_decision

app, lock = Flask(__name__), threading.Lock()
counts: Counter[str] = Counter()


@app.post("/commands")
def apply() -> ResponseReturnValue:
    if request.remote_addr != "127.0.0.1":
        abort(403)  # Only the sidecar may call this.
    decision = read_decision(request.get_data()) or abort(422)
    with lock:
        counts[decision.reason] += 1
        return {"count": counts[decision.reason]}


@app.get("/reasons")
def reasons() -> ResponseReturnValue:
    with lock:
        return dict(counts)


if __name__ == "__main__":
    waitress.serve(app, host=os.environ.get("BIND", "127.0.0.1"), port=os.environ.get("PORT", "8000"))
