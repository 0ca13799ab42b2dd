"""Finds the example that is closest in meaning to a ticket.

Only reads run MiniLM. A write stores the vector that it carries, so the copies' processors cannot affect the state.
"""

import logging
import os
import threading
import time
from pathlib import Path
from typing import TypedDict

# Otherwise ONNX Runtime reports its use to Microsoft, through a database that all local copies would share.
os.environ["ORT_DISABLE_TELEMETRY"] = "1"

import numpy as np
import onnxruntime
import waitress
from flask import Flask, abort, request
from flask.typing import ResponseReturnValue
from tokenizers import Tokenizer, Truncation

MODEL = Path(__file__).parent / "minilm"
# The least time that an inference takes, to imitate a slower pod.
INFERENCE_SECONDS = float(os.environ.get("INFERENCE_SECONDS", "0"))


class Example(TypedDict):
    team: str
    text: str
    vector: list[float]


class Encoder:
    def __init__(self) -> None:
        tokenizer = Tokenizer.from_file(MODEL / "tokenizer.json")
        tokenizer.padding = None
        tokenizer.truncation = Truncation(max_length=256)
        self.tokenizer = tokenizer.compile()
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1  # The default ignores a pod's CPU limit.
        self.session = onnxruntime.InferenceSession(MODEL / "onnx/model.onnx", options)
        self.lock = threading.Lock()

    def encode(self, text: str) -> list[float]:
        ids = np.array([self.tokenizer.encode(text).ids], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        with self.lock:
            end = time.monotonic() + INFERENCE_SECONDS
            mean = self.session.run(None, inputs)[0][0].mean(axis=0)
            time.sleep(max(0, end - time.monotonic()))
        return [round(float(value), 6) for value in mean / np.linalg.norm(mean)]


app = Flask(__name__)
encoder = Encoder()
examples: list[Example] = []


def field(name: str) -> str:
    body = request.get_json()
    value = body.get(name) if isinstance(body, dict) else None
    if not isinstance(value, str) or not value:
        # A 5xx would count against the callers' circuit breakers.
        abort(422, f"{name} must be a string that is not empty")
    return value.encode(errors="replace").decode()  # The tokenizer refuses lone surrogates.


@app.post("/embed")
def embed() -> ResponseReturnValue:
    return encoder.encode(field("text"))


@app.post("/classify")
def classify() -> ResponseReturnValue:
    vector = np.array(encoder.encode(field("text")))
    scores = [(float(vector @ example["vector"]), example["team"]) for example in examples]
    score, team = max(scores, default=(0.0, ""))
    return {"team": team, "score": round(score, 2), "pod": os.environ.get("DECREE_AGENT", os.uname().nodename)}


@app.post("/examples")
def learn() -> ResponseReturnValue:
    examples.append({"team": field("team"), "text": field("text"), "vector": request.get_json()["vector"]})
    return {"examples": len(examples)}


@app.get("/state")
def save() -> ResponseReturnValue:
    return examples


@app.post("/restore")
def restore() -> ResponseReturnValue:
    examples[:] = request.get_json()
    return "", 204


if __name__ == "__main__":
    logging.getLogger("waitress.queue").setLevel(logging.ERROR)  # It warns of every request that waits.
    waitress.serve(app, host="127.0.0.1", port=os.environ.get("PORT", "8000"))
