"""Learns a logistic regression online, and limits each customer to 100 samples."""

import json
import math
import threading
from typing import Any
from wsgiref.types import StartResponse, WSGIEnvironment

QUOTA = 100
lock = threading.Lock()
state: dict[str, Any] = {"weights": {}, "samples": {}, "trained": None}


def predict(features: dict[str, float]) -> float:
    score = sum(state["weights"].get(name, 0) * x for name, x in sorted(features.items()))
    return (1 + math.tanh(score / 2)) / 2


def train(sample: dict[str, Any], now: str | None) -> tuple[str, object]:
    customer = str(sample["customer"])
    if state["samples"].get(customer, 0) >= QUOTA:
        return "429 Too Many Requests", {"error": "quota exhausted"}
    error = sample["label"] - predict(sample["features"])
    for name, x in sample["features"].items():
        state["weights"][name] = state["weights"].get(name, 0) + 0.5 * error * x
    state["samples"][customer] = state["samples"].get(customer, 0) + 1
    state["trained"] = now
    return "200 OK", {"error": error}


def route(environ: WSGIEnvironment, body: bytes) -> tuple[str, object]:
    match environ["REQUEST_METHOD"], environ["PATH_INFO"]:
        case "POST", "/train":
            return train(json.loads(body), environ.get("HTTP_DECREE_TIME"))
        case "POST", "/predict":
            return "200 OK", {"probability": predict(json.loads(body)["features"])}
        case "GET", "/state":
            return "200 OK", state
        case "POST", "/restore":
            state.update(json.loads(body))
            return "200 OK", {}
    return "404 Not Found", {}


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    body = environ["wsgi.input"].read()
    with lock:
        try:
            status, result = route(environ, body)
        except (AttributeError, KeyError, TypeError, ValueError):
            status, result = "400 Bad Request", {"error": "invalid sample"}
        response = json.dumps(result, sort_keys=True).encode()
    start_response(status, [("Content-Type", "application/json")])
    return [response]
