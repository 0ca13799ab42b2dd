"""A stand-in for OpenAI's Chat Completions and Responses APIs.

It calls the tool `book` for each word of a user's message, all at once. To the results, it answers at random.
GET /prompts returns the first message of each call, and any other GET the number of calls.
PUT /pause with `true` holds back the answers, until another one with `false`.
"""

import json
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_hex
from threading import Event
from typing import Any

Json = dict[str, Any]
prompts: list[object] = []
running = Event()
running.set()


def tool_calls(message: Json) -> list[Json]:
    content = message["content"] if message.get("role") == "user" else ""
    text = content if isinstance(content, str) else content[0]["text"]
    return [{"name": "book", "arguments": json.dumps({"city": city})} for city in text.split()]


def completion(calls: list[Json], answer: str) -> Json:
    tools = [{"type": "function", "id": token_hex(8), "function": call} for call in calls]
    message = {"role": "assistant", "content": None if calls else answer, "tool_calls": tools}
    choice = {"index": 0, "message": message, "finish_reason": "tool_calls" if calls else "stop"}
    return {"object": "chat.completion", "created": int(time.time()), "choices": [choice]}


def response(calls: list[Json], answer: str) -> Json:
    tools = [{"type": "function_call", "call_id": token_hex(8), **call} for call in calls]
    text = {"type": "output_text", "text": answer, "annotations": []}
    items = tools or [{"type": "message", "role": "assistant", "content": [text]}]
    output = [{"id": token_hex(8), "status": "completed", **item} for item in items]
    return {"object": "response", "created_at": int(time.time()), "status": "completed", "output": output}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        build, field = (response, "input") if self.path.endswith("/responses") else (completion, "messages")
        prompts.append(request[field][0].get("content"))
        running.wait(timeout=300)
        body = build(tool_calls(request[field][-1]), f"Booked as {token_hex(4)}.")
        self.reply({"id": token_hex(8), "model": request["model"], **body})

    def do_PUT(self) -> None:
        if paused := json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
            running.clear()
        else:
            running.set()
        self.reply(paused)

    def do_GET(self) -> None:
        self.reply(prompts if self.path == "/prompts" else len(prompts))

    def reply(self, value: object) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 256


Server(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
