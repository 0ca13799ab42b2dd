"""A stand-in for OpenAI's streamed chat completions. It requests a refund for a number, and repeats the result."""

import json
import os
import re
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_hex
from typing import Any

TOKEN_INTERVAL = 0.05


def deltas(message: dict[str, str]) -> Iterator[tuple[dict[str, Any], str | None]]:
    order = re.search(r"\d+", message["content"])
    if message["role"] == "user" and order:
        function = {"name": "request_refund", "arguments": json.dumps({"order": order[0]})}
        call = {"index": 0, "id": token_hex(8), "type": "function", "function": function}
        yield {"role": "assistant", "tool_calls": [call]}, "tool_calls"
        return
    answer = f"I asked billing. {message['content']}" if message["role"] == "tool" else "Which order do you mean?"
    yield {"role": "assistant"}, None
    for token in re.findall(r" ?\S+", answer):
        yield {"content": token}, None
    yield {}, "stop"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        chunk = {"id": token_hex(8), "object": "chat.completion.chunk", "created": 0, "model": request["model"]}
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        for delta, finish_reason in deltas(request["messages"][-1]):
            choices = [{"index": 0, "delta": delta, "finish_reason": finish_reason}]
            self.wfile.write(f"data: {json.dumps({**chunk, 'choices': choices})}\n\n".encode())
            time.sleep(TOKEN_INTERVAL)
        self.wfile.write(b"data: [DONE]\n\n")


address = (os.environ.get("BIND", "127.0.0.1"), int(os.environ.get("PORT", "8000")))
ThreadingHTTPServer(address, Handler).serve_forever()
