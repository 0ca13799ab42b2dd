"""One application for each server interface. Each streams what it sees as JSON: `application.py SERVER PORT`.

The module `work` handles POST requests.
"""

import json
import random
import re
import socket
import sys
import time
import urllib.request
import uuid

import work

WEIGHT = random.random()


def observe(headers):
    seen = {"time": time.time(), "uuid": str(uuid.uuid4()), "random": random.random(), "weight": WEIGHT}
    if port := re.search(r"call-port-(\d+)", repr(headers)):
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port[1]}/v1/ask").close()
    if port := re.search(r"connect-port-(\d+)", repr(headers)):
        socket.create_connection(("localhost", int(port[1]))).close()
    return json.dumps({**seen, "headers": repr(headers)}).encode()


def wsgi(environ, start_response):
    application = work.wsgi if environ["REQUEST_METHOD"] == "POST" else stream
    return application(environ, start_response)


def stream(environ, start_response):
    write = start_response("200 OK", [("Content-Type", "application/json")])
    write(b" ")
    yield b" "
    yield observe({key: value for key, value in environ.items() if isinstance(value, str)})


async def asgi(scope, receive, send):
    if scope.get("method") == "POST":
        await work.asgi(dict(scope["headers"])[b"work"], send)
    elif scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b" ", "more_body": True})
        await send({"type": "http.response.body", "body": observe(scope["headers"])})


def serve_aiohttp(port):
    from aiohttp import web

    async def handle(request):
        async def body():
            yield observe((request.headers, request.raw_headers, request.clone().headers))

        return web.Response(body=body())

    app = web.Application()
    app.router.add_post("/shop/", work.aiohttp)
    app.router.add_route("*", "/shop/", handle)
    web.run_app(app, host="127.0.0.1", port=port)


def serve_http_server(port):
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        do_POST = work.http_server

        def do_GET(self):
            body = observe(self.headers.items())
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


def serve_werkzeug(port):
    from werkzeug.serving import run_simple

    run_simple("127.0.0.1", port, wsgi, threaded=True)


def serve_wsgiref(port):
    from wsgiref.simple_server import make_server

    make_server("127.0.0.1", port, wsgi).serve_forever()


if __name__ == "__main__":
    globals()[f"serve_{sys.argv[1]}"](int(sys.argv[2]))
