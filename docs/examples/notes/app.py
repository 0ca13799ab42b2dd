"""Keeps each user's notes in SQLite, behind a login. It knows nothing of Decree."""

import os
import secrets
import sqlite3
from contextlib import closing
from typing import Any

from flask import Flask, Response, abort, jsonify, request
from werkzeug.security import check_password_hash, generate_password_hash

app = Flask(__name__)


def query(statement: str, *values: str) -> list[dict[str, Any]]:
    """Runs one statement, and commits it."""
    with closing(sqlite3.connect(os.environ["DATABASE"])) as database, database:
        database.row_factory = sqlite3.Row
        return [dict(row) for row in database.execute(statement, values)]


query("CREATE TABLE IF NOT EXISTS users (name TEXT PRIMARY KEY, password TEXT)")
query("CREATE TABLE IF NOT EXISTS sessions (token TEXT PRIMARY KEY, user TEXT, expires TEXT)")
query("CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, user TEXT, text TEXT, created TEXT)")


def current_user() -> str:
    token = request.cookies.get("session", "")
    sessions = query("SELECT user FROM sessions WHERE token = ? AND expires > datetime('now')", token)
    if not sessions:
        abort(401)
    return str(sessions[0]["user"])


@app.post("/login")
def log_in() -> Response:
    """Starts a session. The first login with a name creates that user."""
    name = request.form["name"]
    password = request.form["password"]
    users = query("SELECT password FROM users WHERE name = ?", name)
    if not users:
        query("INSERT INTO users VALUES (?, ?)", name, generate_password_hash(password))
    elif not check_password_hash(users[0]["password"], password):
        abort(401)
    token = secrets.token_urlsafe()
    query("INSERT INTO sessions VALUES (?, ?, datetime('now', '+1 day'))", token, name)
    response = jsonify(user=name)
    response.set_cookie("session", token, httponly=True, samesite="Lax")
    return response


@app.post("/notes")
def add_note() -> tuple[Response, int]:
    statement = "INSERT INTO notes VALUES (NULL, ?, ?, datetime('now')) RETURNING id"
    notes = query(statement, current_user(), request.form["text"])
    return jsonify(notes[0]), 201


@app.get("/notes")
def list_notes() -> Response:
    return jsonify(query("SELECT id, text, created FROM notes WHERE user = ? ORDER BY id", current_user()))


@app.get("/health")
def health() -> Response:
    return jsonify({})
