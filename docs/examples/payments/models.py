"""Trains one of two models on synthetic payments, and serves its score from 0 to 1 at POST /score."""

import argparse
import os
from collections.abc import Callable

import waitress
from flask import Flask, Response, abort, jsonify, request
from sklearn.ensemble import GradientBoostingClassifier, IsolationForest

from payments import features, synthetic

Row = list[float]
Scorer = Callable[[Row], float]


def train_fraud(rows: list[Row], labels: list[bool]) -> Scorer:
    """The probability of fraud, learned from labelled payments."""
    model = GradientBoostingClassifier(n_estimators=60, min_samples_leaf=20, random_state=0).fit(rows, labels)
    return lambda row: float(model.predict_proba([row])[0][1])


def train_anomaly(rows: list[Row], labels: list[bool]) -> Scorer:
    """How unlike the genuine payments a payment is, whether or not it resembles known fraud."""
    genuine = [row for row, is_fraud in zip(rows, labels, strict=True) if not is_fraud]
    model = IsolationForest(n_estimators=50, random_state=0).fit(genuine)
    return lambda row: -float(model.score_samples([row])[0])


def main() -> None:
    trainers = {"fraud": train_fraud, "anomaly": train_anomaly}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("model", choices=trainers)
    train = trainers[parser.parse_args().model]
    samples = list(synthetic(5000, seed=1))
    scorer = train([list(features(payment).values()) for payment, _ in samples], [label for _, label in samples])
    print(f"trained on {len(samples)} synthetic payments")
    app = Flask(__name__)

    @app.post("/score")
    def score() -> Response:
        try:
            row = list(features(request.get_json(force=True)["input"]).values())
        except (KeyError, RecursionError, TypeError, ValueError):
            abort(400)  # Unlike a 500, this does not open the circuit breaker for other clients.
        return jsonify(round(scorer(row), 3))

    waitress.serve(app, host=os.environ.get("BIND", "127.0.0.1"), port=os.environ.get("PORT", "8000"))


if __name__ == "__main__":
    main()
