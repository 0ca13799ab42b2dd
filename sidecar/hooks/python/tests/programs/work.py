"""Handlers that go on after their responses. A request's header `work: ACTION PATH` selects what they do.

Files whose names start with PATH connect a handler to its test, because some servers serve one request at a time.
The handler creates `.began` and `.ended`, and waits for `.gate` between its response and its end.
"""

import asyncio
import io
import threading
import time
from pathlib import Path

POLL_INTERVAL = 0.002


class Work:
    def __init__(self, header):
        self.action, _, path = header.partition(" ")
        self.path = Path(path)
        ended = sorted(file.stem for file in self.path.parent.glob("*.ended"))
        # The response shows the clock, and the handlers that had ended when this one began.
        self.body = " ".join([str(time.time()), *ended]).encode()
        self.headers = [("content-length", str(len(self.body)))]
        self.path.with_suffix(".began").touch()
        if self.action == "fail-early":
            raise RuntimeError("the test asked for a failure before the response")

    def is_waiting(self):
        return not self.path.with_suffix(".gate").exists()

    def end(self):
        self.path.with_suffix(".ended").write_text(str(time.time()))
        if self.action == "fail-late":
            raise RuntimeError("the test asked for a failure after the response")

    def wait(self):
        while self.is_waiting():
            time.sleep(POLL_INTERVAL)
        self.end()

    async def wait_async(self):
        while self.is_waiting():
            await asyncio.sleep(POLL_INTERVAL)
        self.end()

    def finish(self):
        if self.action == "spawn":
            threading.Thread(target=self.wait, daemon=True).start()
        else:
            self.wait()

    async def finish_async(self):
        if self.action == "spawn":
            self.task = asyncio.create_task(self.wait_async())
        else:
            await self.wait_async()


class Body(io.BytesIO):
    def __init__(self, work):
        super().__init__(work.body)
        self.work = work

    def close(self):
        if not self.closed:
            super().close()
            self.work.finish()


def wsgi(environ, start_response):
    work = Work(environ["HTTP_WORK"])
    start_response("200 OK", work.headers)
    if work.action == "list":
        return [work.body]
    return environ["wsgi.file_wrapper"](Body(work)) if work.action == "file" else Body(work)


async def asgi(header, send):
    work = Work(header.decode())
    headers = [(name.encode(), value.encode()) for name, value in work.headers]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": work.body})
    await work.finish_async()


async def aiohttp(request):
    from aiohttp import web

    work = Work(request.headers["work"])
    response = web.StreamResponse(headers=work.headers)
    await response.prepare(request)
    await response.write_eof(work.body)
    await work.finish_async()
    return response


def http_server(handler):
    work = Work(handler.headers["work"])
    handler.send_response(200)
    handler.send_header(*work.headers[0])
    handler.end_headers()
    handler.wfile.write(work.body)
    work.finish()
