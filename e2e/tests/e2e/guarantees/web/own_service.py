"""After each POST's response, reads from the address in its body. A GET lists the statuses of those reads."""

import json
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from os.path import expandvars

statuses: list[int] = []


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps(statuses).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        address = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.do_GET()
        connection = HTTPConnection(expandvars(address))
        connection.request("GET", "/")
        statuses.append(connection.getresponse().status)
        connection.close()


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
