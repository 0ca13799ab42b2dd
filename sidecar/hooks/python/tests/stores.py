"""Servers that speak other protocols than HTTP, and list what they receive."""

import struct
import threading
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

REFUSED = "Decree refused this command's connection to"


class Lines(StreamRequestHandler):
    """Acknowledges each line, as an SMTP server would."""

    def setup(self):
        if self.server.tls:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def handle(self):
        with suppress(OSError), self.request:
            self.wfile.write(self.server.greeting)
            for line in self.rfile:
                self.server.received.append(line)
                self.wfile.write(b"250 OK\n")
            if self.server.tls:
                self.request.unwrap()


class Postgres(StreamRequestHandler):
    """Accepts any user and any simple query. Clients must not ask for encryption."""

    def read_message(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "big") - 4)

    def write_message(self, kind, content):
        self.wfile.write(kind + struct.pack(">I", len(content) + 4) + content)

    def handle(self):
        self.read_message()
        self.write_message(b"R", bytes(4))
        for setting in (b"client_encoding\0UTF8\0", b"DateStyle\0ISO\0", b"server_version\00016.0\0"):
            self.write_message(b"S", setting)
        self.write_message(b"Z", b"I")
        while self.rfile.read(1) == b"Q":
            self.server.received.append(self.read_message().rstrip(b"\0"))
            self.write_message(b"C", b"INSERT 0 1\0")
            self.write_message(b"Z", b"I")


@contextmanager
def store(tls=None, greeting=b"", handler=Lines):
    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.daemon_threads = True
        server.tls, server.greeting, server.received, server.port = tls, greeting, [], server.server_address[1]
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
