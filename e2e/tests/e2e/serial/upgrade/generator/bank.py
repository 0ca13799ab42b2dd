"""Responds to each POST with a random receipt. A GET lists each charge's order and receipt."""

import json
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

charges: list[tuple[str, str]] = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond(json.dumps(charges))

    def do_POST(self) -> None:
        receipt = str(uuid.uuid4())
        charges.append((self.rfile.read(int(self.headers["Content-Length"])).decode(), receipt))
        self.respond(receipt)

    def respond(self, text: str) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
