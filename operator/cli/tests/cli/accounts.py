"""Opens accounts, and keeps them in memory and in a file, beside a secret that it draws at its first start.

Its argument is a file that stands for its code. With "migrate", it gives each account a random token when it loads
them. With "fixed", an account that is opened with the name "random" gets no random number, and one with the name
"secret" does not get the secret as its number.
With "broken", it refuses to load any account.

/visits counts the accounts that this process has opened, which no snapshot includes.
"""

import json
import os
import secrets
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CODE = Path(sys.argv[1]).read_text()
FILE = Path(os.environ["DECREE_DIR"], "state.json")
state = {"secret": secrets.token_hex(8), "accounts": []}
visits: list[str] = []


def load(text):
    state.update(json.loads(text))
    if CODE == "migrate":
        for account in state["accounts"]:
            account.setdefault("token", secrets.token_hex(8))
    FILE.write_text(json.dumps(state))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, body, status=200):
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self):
        self.respond(len(visits) if self.path == "/visits" else state)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.path == "/restore":
            if CODE == "broken" and json.loads(body)["accounts"]:
                self.respond(None, 413)
                return
            load(body)
            self.respond(None)
            return
        account = {"name": body, "token": "new"} if CODE == "migrate" else {"name": body}
        if body == "random" and CODE != "fixed":
            account["number"] = secrets.token_hex(8)
        if body == "secret" and CODE != "fixed":
            account["number"] = state["secret"]
        visits.append(body)
        state["accounts"].append(account)
        FILE.write_text(json.dumps(state))
        self.respond(account)

    def log_message(self, *_):
        pass


load(FILE.read_text() if FILE.exists() else "{}")
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
