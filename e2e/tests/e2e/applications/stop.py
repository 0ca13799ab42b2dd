"""A chat server that streams a model's answer, and then pays. With the argument `model`, it is the model and the bank."""

import http.client
import json
import os
import sys
import threading
import time
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

chats, approved, seen, released = {}, set(), [], threading.Event()


class Base(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()

    def reply(self, value, status=200):
        body = json.dumps(value, sort_keys=True).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def begin(self):
        self.send_response_only(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

    def chunk(self, text):
        self.wfile.write(b"%x\r\n%s\r\n" % (len(text), text.encode()))


class Services(Base):
    """After two words, the model sends only comments until it is released. So does the bank, for `/slow`."""

    def do_GET(self):
        if self.path in ("/release", "/hold"):
            released.set() if self.path == "/release" else released.clear()
        self.reply(seen)

    def do_POST(self):
        self.body()
        seen.append(self.path.rpartition("/")[2])
        if self.path == "/pay":
            return self.reply("paid")
        self.begin()
        try:
            for word in ("one", "two"):
                self.chunk(f'data: {{"model": "small-1", "word": "{word}"}}\n\n')
            while not released.wait(0.05):
                self.chunk(":\n\n")
            self.chunk('data: {"word": "three", "usage": {"prompt_tokens": 1234, "completion_tokens": 3}}\n\n')
            self.chunk("")
        except OSError:
            seen.append("cut")
            self.close_connection = True


def call(path):
    return urllib.request.urlopen(os.environ["SERVICES"] + path, b'{"model": "small", "messages": []}')


def words(path):
    try:
        with call(path) as stream:
            while line := stream.readline():
                if line.startswith(b"data: "):
                    yield json.loads(line[6:])["word"]
    except urllib.error.HTTPError as error:
        yield f"refused {error.code}"
    except (OSError, http.client.HTTPException):
        yield "broken"


def pay():
    try:
        return json.load(call("/pay"))
    except urllib.error.HTTPError as error:
        return f"refused {error.code}"


class App(Base):
    def do_GET(self):
        self.reply(self.path[10:] in approved if self.path.startswith("/approved/") else chats)

    def do_POST(self):
        body, (_, verb, name) = self.body(), self.path.split("/")
        if verb == "approve":
            approved.add(name)
        if verb in ("stop", "stop-any", "approve"):
            return self.reply(verb)
        history = chats.setdefault(name, [])
        if body == "ask":
            with open("approvals") as file:
                url = file.read() + name
            while not json.load(urllib.request.urlopen(url)):
                time.sleep(0.3)
            history.append(pay())
            return self.reply(history)
        if body == "whole":
            history.extend(words("/v1/chat/completions"))
            return self.reply(history, 200 if history[-1] == "three" else 503)
        self.begin()
        for word in words("/slow" if body == "tool" else "/v1/chat/completions"):
            history.append(word)
            self.chunk(f"id: {word}\ndata: {word}\n\n")
        history.append(pay())
        self.chunk(f"data: {history[-1]}\n\n")
        self.chunk("")


server = ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Services if "model" in sys.argv else App)
if "model" in sys.argv:
    print(server.server_port, flush=True)
server.serve_forever()
