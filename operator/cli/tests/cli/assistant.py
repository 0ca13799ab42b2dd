"""Asks the upstream `llm` for POST /ask. Usage: assistant.py PROMPT [URL]

With a URL, it asks that instead, as an application that knows nothing of Decree does. One that ends with
/completions gets a chat request.

POST /stream aborts its response if the question is the prompt. POST /age and /stamp use the real clock, and the latter
shows it only in GET /state.
"""

import json
import os
import sys
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

PROMPT = sys.argv[1]
URL = sys.argv[2] if len(sys.argv) > 2 else None
STARTED = time.time()
state: list[object] = []


def ask(question: str) -> tuple[int, str]:
    url = urlsplit(URL or f"http://{os.environ['DECREE_API']}/v1/upstreams/llm/")
    connection = HTTPConnection(url.netloc)
    body = f"{PROMPT} {question}"
    if url.path.endswith("/completions"):
        body = json.dumps({"model": "small", "messages": [{"role": "user", "content": body}]})
    connection.request("POST", url._replace(scheme="", netloc="").geturl(), body)
    response = connection.getresponse()
    return response.status, response.read().decode()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        question = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if self.path == "/stream":
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self.close_connection = question == PROMPT
            self.wfile.write(b"1\r\na\r\n" + (b"" if self.close_connection else b"0\r\n\r\n"))
        elif self.path == "/ask":
            status, answer = ask(question)
            state.append(answer)
            self.reply(status, {"answer": answer})
        else:
            # The question is a time. Live, every copy has started before it. In a replay, none has.
            state.append(float(question) < STARTED)
            self.reply(200, {"old": state[-1]} if self.path == "/age" else {})

    def do_GET(self) -> None:
        self.reply(200, state)

    def reply(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
