"""The applications that bench.py measures. Every request generates an ID, a timestamp and a random number."""

import datetime
import random
import time
import uuid


def order(item):
    created = datetime.datetime.now(datetime.timezone.utc)
    return {"id": str(uuid.uuid4()), "item": item, "created": created.isoformat(), "priority": random.random()}


def flask():
    from flask import Flask, request

    app = Flask(__name__)
    app.add_url_rule("/orders", "create", lambda: order(request.json["item"]), methods=["POST"])
    app.add_url_rule("/orders", "show", lambda: order("book"))
    app.add_url_rule("/cpu", "cpu", lambda: str(time.process_time()))
    return app


def fastapi():
    from fastapi import FastAPI

    app = FastAPI()

    @app.post("/orders")
    def create(body: dict):
        return order(body["item"])

    @app.get("/orders")
    def show():
        return order("book")

    @app.get("/cpu")
    def cpu():
        return time.process_time()

    return app
