"""Approves amounts up to a limit, and keeps its decisions in memory and in a file.

Its argument is a file that stands for its code: a limit, "exit" to fail at the start, or "refuse" to fail a load.
"""
import json
import os
import sys
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

CODE = Path(sys.argv[1]).read_text()
FILE = Path(os.environ["DECREE_DIR"], "decisions.json")
decisions: list[bool] = json.loads(FILE.read_text()) if FILE.exists() else []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, body: object, status: int = 200) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        self.respond(decisions)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/restore":
            decisions[:] = json.loads(body)
            self.respond(None, 400 if CODE == "refuse" else 200)
        elif self.path == "/propose":
            sidecar = HTTPConnection(os.environ["DECREE_API"], timeout=60)
            sidecar.request("POST", "/v1/commands", body)
            response = sidecar.getresponse()
            self.respond(json.load(response), response.status)
            sidecar.close()
        else:
            decisions.append(int(body) <= int(CODE))
            FILE.write_text(json.dumps(decisions))
            self.respond(decisions[-1])

    def log_message(self, format: str, *args: object) -> None:
        pass


if CODE == "exit":
    sys.exit(3)
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
