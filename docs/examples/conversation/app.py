"""Keeps one conversation with a model. For POST /stream, it passes each token on as it arrives."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from openai import OpenAI, OpenAIError, Stream
from openai.types.chat import ChatCompletionChunk, ChatCompletionMessageParam

client = OpenAI(api_key=os.environ.get("OPENAI_API_KEY", "unused"))
messages: list[ChatCompletionMessageParam] = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        question = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        prompt: list[ChatCompletionMessageParam] = [*messages, {"role": "user", "content": question}]
        try:
            result = client.chat.completions.create(model="small", messages=prompt, stream=self.path == "/stream")
        except OpenAIError as error:
            self.reply(502, str(error))
            return
        if isinstance(result, Stream):
            answer = self.relay(result)
        else:
            answer = result.choices[0].message.content or ""
            self.reply(200, answer)
        messages[:] = [*prompt, {"role": "assistant", "content": answer}]

    def do_GET(self) -> None:
        self.reply(200, [model.id for model in client.models.list()] if self.path == "/models" else messages)

    def relay(self, chunks: Stream[ChatCompletionChunk]) -> str:
        """Sends each token as an event, and returns the whole answer. A broken stream aborts the response."""
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        answer = ""
        for chunk in chunks:
            if chunk.choices and (delta := chunk.choices[0].delta.content):
                answer += delta
                event = f"data: {json.dumps({'delta': delta})}\n\n".encode()
                self.wfile.write(b"%x\r\n%s\r\n" % (len(event), event))
        self.wfile.write(b"0\r\n\r\n")
        return answer

    def reply(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8000"))), Handler).serve_forever()
