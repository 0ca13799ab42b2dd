"""Learns from the rules' decisions, one at a time, which payments they stop.

Only POST /commands changes the state, so every copy learns the same weights, and a replay learns them again.
"""

import os
import threading

import waitress
from flask import Flask, abort, request
from flask.typing import ResponseReturnValue
from river import linear_model, optim, preprocessing

from payments import Decision, features, read_decision


class Learner:
    def __init__(self) -> None:
        self.regression = linear_model.LogisticRegression(optimizer=optim.SGD(0.1), intercept_lr=0.3)
        self.model = preprocessing.StandardScaler() | self.regression
        self.learned = self.correct = 0

    def learn(self, decision: Decision) -> dict[str, object]:
        row, is_stopped = features(decision.payment), decision.outcome != "approve"
        prediction = self.model.predict_proba_one(row)[True]
        self.correct += (prediction > 0.5) == is_stopped
        self.model.learn_one(row, is_stopped)
        self.learned += 1
        return {"id": decision.id, "prediction": round(prediction, 3)}

    def summary(self) -> dict[str, object]:
        return {"learned": self.learned, "correct": self.correct, "weights": dict(self.regression.weights)}


app, learner, lock = Flask(__name__), Learner(), threading.Lock()


@app.post("/commands")
def apply() -> ResponseReturnValue:
    """Receives each decision exactly once, through the subscription `learn`."""
    if request.remote_addr != "127.0.0.1":
        abort(403)  # Only the sidecar may call this.
    # A 4xx is an outcome. A 500 would be retried, and would finally halt every learner.
    decision = read_decision(request.get_data()) or abort(422)
    with lock:
        try:
            return learner.learn(decision)
        except (KeyError, TypeError, ValueError):
            return {"error": "invalid payment"}, 422


@app.get("/model")
def model() -> ResponseReturnValue:
    with lock:
        return learner.summary()


if __name__ == "__main__":
    waitress.serve(app, host=os.environ.get("BIND", "127.0.0.1"), port=os.environ.get("PORT", "8000"))
