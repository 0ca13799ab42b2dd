"""Gives each ticket a queue, and the next number in that queue. It calls no model."""

import os

import waitress
from flask import Flask, request
from flask.typing import ResponseReturnValue

MIN_SCORE = 0.4

app = Flask(__name__)
last_numbers: dict[str, int] = {}


@app.post("/tickets")
def decide() -> ResponseReturnValue:
    match = request.get_json()["match"]  # Added by the sidecar. It is null if the model failed.
    queue = match["team"] if match and match["score"] >= MIN_SCORE else "manual"
    last_numbers[queue] = last_numbers.get(queue, 0) + 1
    return {"queue": queue, "number": last_numbers[queue], "match": match}


@app.get("/state")
def save() -> ResponseReturnValue:
    return last_numbers


@app.post("/restore")
def restore() -> ResponseReturnValue:
    last_numbers.clear()
    last_numbers.update(request.get_json())
    return "", 204


if __name__ == "__main__":
    waitress.serve(app, host="127.0.0.1", port=os.environ.get("PORT", "8000"))
