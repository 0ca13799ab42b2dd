"""Keeps one conversation with a model. For POST /stream, it asks for a streamed answer."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from openai import OpenAI, OpenAIError
from openai.types.chat import ChatCompletionMessageParam

client = OpenAI(api_key="unused")
messages: list[ChatCompletionMessageParam] = []


def ask(question: str, stream: bool) -> str:
    prompt: list[ChatCompletionMessageParam] = [*messages, {"role": "user", "content": question}]
    if stream:
        chunks = client.chat.completions.create(model="small", messages=prompt, stream=True)
        answer = "".join(choice.delta.content or "" for chunk in chunks for choice in chunk.choices)
    else:
        answer = client.chat.completions.create(model="small", messages=prompt).choices[0].message.content or ""
    messages[:] = [*prompt, {"role": "assistant", "content": answer}]
    return answer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        question = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        try:
            self.reply(200, ask(question, stream=self.path == "/stream"))
        except OpenAIError as error:
            self.reply(502, str(error))

    def do_GET(self) -> None:
        self.reply(200, [model.id for model in client.models.list()] if self.path == "/models" else messages)

    def reply(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8000"))), Handler).serve_forever()
