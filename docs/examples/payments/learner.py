"""Learns to predict fraud from the payments and labels in the log, one at a time.

Only POST /commands changes the state, so every copy learns the same weights, and a replay learns them again.
"""

import http.client
import json
import os
import threading
from contextlib import closing
from datetime import datetime, timedelta
from uuid import UUID

import waitress
from flask import Flask, abort, request
from flask.typing import ResponseReturnValue
from river import linear_model, optim, preprocessing

from payments import Payment, features

SIDECAR = os.environ.get("DECREE_API", "127.0.0.1:7070")
LABEL_TYPE = "com.example.label"
LABEL_PERIOD = timedelta(minutes=10)


class Learner:
    def __init__(self) -> None:
        self.regression = linear_model.LogisticRegression(optimizer=optim.SGD(0.1), intercept_lr=0.3)
        self.model = preprocessing.StandardScaler() | self.regression
        self.unlabelled: dict[str, tuple[datetime, dict[str, float]]] = {}
        self.learned = self.correct = 0

    def observe(self, payment: Payment, now: datetime) -> dict[str, object]:
        scores = {name: float(payment[name]) for name in ("fraud", "anomaly") if payment[name] is not None}
        row = features(payment) | scores
        self.unlabelled[payment["id"]] = now, row
        return {"id": payment["id"], "prediction": round(self.model.predict_proba_one(row)[True], 3)}

    def learn(self, payment_id: str, is_fraud: bool) -> dict[str, object]:
        _, row = self.unlabelled.pop(payment_id)
        self.correct += self.model.predict_one(row) == is_fraud
        self.model.learn_one(row, is_fraud)
        self.learned += 1
        return {"id": payment_id, "learned": self.learned}

    def expire(self, now: datetime) -> dict[str, object]:
        expired = [key for key, (time, _) in self.unlabelled.items() if now - time > LABEL_PERIOD]
        for key in expired:
            del self.unlabelled[key]
        return {"expired": len(expired)}

    def summary(self) -> dict[str, object]:
        counts = {"unlabelled": len(self.unlabelled), "learned": self.learned, "correct": self.correct}
        return {**counts, "weights": dict(self.regression.weights)}


app, learner, lock = Flask(__name__), Learner(), threading.Lock()


@app.post("/commands")
def apply() -> ResponseReturnValue:
    """Receives every command in the log, including the requests that the rules engine received."""
    if request.remote_addr != "127.0.0.1":
        abort(403)  # Only the sidecar may call this.
    kind, now = request.headers["ce-type"], datetime.fromisoformat(request.headers["decree-time"])
    method, target = request.headers.get("ce-decreemethod"), request.headers.get("ce-decreetarget", "")
    with lock:
        try:
            if kind == "dev.decree.schedule":
                return learner.expire(now)
            if kind == LABEL_TYPE:
                label = json.loads(request.get_data())
                return learner.learn(label["id"], label["fraud"])
            if method == "POST" and target.startswith("/v1/data/payments"):
                return learner.observe(json.loads(request.get_data())["input"], now)
        except (KeyError, OverflowError, RecursionError, TypeError, ValueError):
            # A 4xx is an outcome. A 500 would be retried, and would finally halt every learner.
            return {"error": "invalid or unknown payment"}, 422
    return "", 204


@app.put("/labels/<uuid:payment_id>")
def propose_label(payment_id: UUID) -> ResponseReturnValue:
    """Takes true for fraud or false, and puts it into the log. The response does not wait for the learning."""
    is_fraud = request.get_json(force=True)
    if not isinstance(is_fraud, bool):
        return {"error": "the body must be true or false"}, 400
    headers = {"ce-id": f"label-{payment_id}", "ce-type": LABEL_TYPE, "Prefer": "respond-async"}
    with closing(http.client.HTTPConnection(SIDECAR, timeout=40)) as sidecar:
        sidecar.request("POST", "/v1/commands", json.dumps({"id": str(payment_id), "fraud": is_fraud}), headers)
        response = sidecar.getresponse()
        return response.read(), response.status, {"Content-Type": "application/json"}


@app.get("/model")
def model() -> ResponseReturnValue:
    with lock:
        return learner.summary()


if __name__ == "__main__":
    waitress.serve(app, host=os.environ.get("BIND", "127.0.0.1"), port=os.environ.get("PORT", "8000"))
