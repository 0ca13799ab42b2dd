"""A stand-in for OpenAI's Chat Completions and Responses APIs, with HTTPS and streaming.

Given tools, it calls `book` for each word of a user's message, all at once. Otherwise it answers at random.
It prints the first message of each call, each streamed answer after its last token, and each broken connection.
While the file `pause-calls` exists, it responds to no call. `pause-streams` holds an answer after its first token,
and `break-streams` closes its connection there.
"""

import json
import os
import re
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from secrets import token_hex
from typing import Any

Json = dict[str, Any]
TOKEN_INTERVAL = 0.05
CREATE_CERTIFICATE = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout model.key -out model.crt -days 3650
-subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE
"""


def log(label: str, value: object) -> None:
    # One write keeps the lines of parallel calls apart.
    os.write(1, f"{label}: {json.dumps(value)}\n".encode())


def pause(file: str) -> None:
    deadline = time.monotonic() + 300
    while os.path.exists(file) and time.monotonic() < deadline:
        time.sleep(0.1)


def tokens(answer: str) -> Iterator[str]:
    for token in re.findall(r" ?\S+", answer):
        yield token
        pause("pause-streams")
        if os.path.exists("break-streams"):
            raise ConnectionAbortedError("the file break-streams exists")
        time.sleep(TOKEN_INTERVAL)
    if answer:
        log("answer", answer)


def tool_calls(message: Json) -> list[Json]:
    content = message["content"] if message.get("role") == "user" else ""
    text = content if isinstance(content, str) else content[0]["text"]
    return [{"name": "book", "arguments": json.dumps({"city": city})} for city in text.split()]


def completion(calls: list[Json], answer: str) -> Json:
    tools = [{"type": "function", "id": token_hex(8), "function": call} for call in calls]
    message = {"role": "assistant", "content": None if calls else answer, "tool_calls": tools}
    choice = {"index": 0, "message": message, "finish_reason": "tool_calls" if calls else "stop"}
    return {"object": "chat.completion", "created": int(time.time()), "choices": [choice]}


def completion_events(body: Json) -> Iterator[str]:
    def event(delta: Json, finish_reason: str | None = None) -> str:
        choices = [{"index": 0, "delta": delta, "finish_reason": finish_reason}]
        return f"data: {json.dumps({**body, 'object': 'chat.completion.chunk', 'choices': choices})}\n\n"

    choice = body["choices"][0]
    yield event({"role": "assistant"})
    for index, tool in enumerate(choice["message"]["tool_calls"]):
        yield event({"tool_calls": [{"index": index, **tool}]})
        time.sleep(TOKEN_INTERVAL)
    for token in tokens(choice["message"]["content"] or ""):
        yield event({"content": token})
    yield event({}, choice["finish_reason"])
    yield "data: [DONE]\n\n"


def response(calls: list[Json], answer: str) -> Json:
    tools = [{"type": "function_call", "call_id": token_hex(8), **call} for call in calls]
    text = {"type": "output_text", "text": answer, "annotations": []}
    items = tools or [{"type": "message", "role": "assistant", "content": [text]}]
    output = [{"id": token_hex(8), "status": "completed", **item} for item in items]
    usage = {"input_tokens": 1, "output_tokens": 1, "total_tokens": 2}
    return {
        "object": "response",
        "created_at": int(time.time()),
        "status": "completed",
        "output": output,
        "usage": usage,
    }


def response_events(body: Json) -> Iterator[str]:
    def event(kind: str, **fields: object) -> str:
        return f"event: response.{kind}\ndata: {json.dumps({'type': f'response.{kind}', **fields})}\n\n"

    yield event("created", response={**body, "status": "in_progress", "output": [], "usage": None})
    for index, item in enumerate(body["output"]):
        place = {"output_index": index, "item_id": item["id"]}
        if item["type"] == "message":
            yield event("output_item.added", output_index=index, item={**item, "content": []})
            for token in tokens(item["content"][0]["text"]):
                yield event("output_text.delta", **place, content_index=0, delta=token, logprobs=[])
        else:
            yield event("output_item.added", output_index=index, item={**item, "arguments": ""})
            yield event("function_call_arguments.delta", **place, delta=item["arguments"])
            time.sleep(TOKEN_INTERVAL)
        yield event("output_item.done", output_index=index, item=item)
    yield event("completed", response=body)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path.endswith("/responses"):
            messages, build, events = request["input"], response, response_events
        else:
            messages, build, events = request["messages"], completion, completion_events
        log("call", messages[0].get("content"))
        pause("pause-calls")

        calls = tool_calls(messages[-1]) if request.get("tools") else []
        answer = f"Booked as {token_hex(4)}. Have a good trip, and send a postcard."
        body = {"id": token_hex(8), "model": request["model"], **build(calls, answer)}
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream" if request.get("stream") else "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for text in events(body) if request.get("stream") else [json.dumps(body)]:
            self.send_chunk(text.encode())
        self.send_chunk(b"")

    def send_chunk(self, data: bytes) -> None:
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Prints nothing, because `do_POST` has printed the call."""


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, request: object, client_address: object) -> None:
        log("broken", repr(sys.exception()))


if not os.path.exists("model.crt"):
    subprocess.run(CREATE_CERTIFICATE.split(), check=True)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("model.crt", "model.key")
server = Server(("127.0.0.1", int(os.environ.get("PORT", "8443"))), Handler)
# Each connection's own thread does the handshake, so a slow client delays no other.
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
log("listening", f"https://localhost:{server.server_port}/v1")
server.serve_forever()
