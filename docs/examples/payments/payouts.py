"""A webhook that stands for the service that moves the money. It runs once, outside the engine."""

import os
import threading

import waitress
from flask import Flask, abort, request
from flask.typing import ResponseReturnValue

from payments import read_decision

app, lock = Flask(__name__), threading.Lock()
paid: dict[str, str] = {}  # payment IDs by idempotency key


@app.post("/decisions")
def receive() -> ResponseReturnValue:
    """Receives each decision at least once. A real service stores the key in the same transaction as the payout."""
    decision, key = read_decision(request.get_data()) or abort(422), request.headers["Idempotency-Key"]
    with lock:
        if decision.outcome == "approve" and key not in paid:
            paid[key] = decision.id
            print(f"paid {decision.payment.get('amount')} for {decision.id}", flush=True)
    return "", 204


@app.get("/payouts")
def payouts() -> ResponseReturnValue:
    with lock:
        return list(paid.values())


if __name__ == "__main__":
    waitress.serve(app, host=os.environ.get("BIND", "127.0.0.1"), port=os.environ.get("PORT", "8000"))
