"""Reports the server's CPU time per request with and without the hook. Usage: bench.py [ROUNDS]

Both servers run side by side and receive short batches in turn, so that load on the machine affects them alike.
The handlers do almost nothing, which makes this the worst case for the relative cost.
"""

from __future__ import annotations

import http.client
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOKEN = "5a" * 32
BATCH = 50
TIMEOUT = 60
SERVERS = {
    "Flask, waitress": "waitress --listen 127.0.0.1:{port} --call applications:flask",
    "FastAPI, uvicorn": (
        "uvicorn --port {port} --log-level warning --timeout-keep-alive 600 --factory applications:fastapi"
    ),
}


@contextmanager
def serve(command: str, path: list[Path]) -> Iterator[http.client.HTTPConnection]:
    with socket.create_server(("127.0.0.1", 0)) as placeholder:
        port = placeholder.getsockname()[1]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, path)), "PYTHONHASHSEED": "0"}
    server = subprocess.Popen([sys.executable, "-Bm", *command.format(port=port).split()], env=environment)
    try:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
            deadline = time.monotonic() + TIMEOUT
            while connection.sock is None:
                try:
                    connection.connect()
                except ConnectionRefusedError:
                    if server.poll() is not None or time.monotonic() > deadline:
                        raise
                    time.sleep(0.1)
            yield connection
    finally:
        server.kill()
        server.wait()


def send(connection: http.client.HTTPConnection, path: str, headers: dict[str, str] | None = None) -> bytes:
    """Sends a POST request if there are headers, and otherwise a GET request."""
    connection.request("POST" if headers else "GET", path, b'{"item": "book"}' if headers else None, headers or {})
    response = connection.getresponse()
    if response.status != 200:
        raise RuntimeError(f"{path} returned {response.status}")
    return response.read()


def measure(connection: http.client.HTTPConnection, headers: dict[str, str] | None) -> float:
    """Returns the microseconds of CPU time per request for one batch."""
    start = float(send(connection, "/cpu"))
    for _ in range(BATCH):
        send(connection, "/orders", headers)
    return (float(send(connection, "/cpu")) - start) / BATCH * 1e6


def compare(name: str, command: str, hook: Path, rounds: int) -> None:
    write = {"Content-Type": "application/json"}
    hooked_write = {**write, "decree-hook": f"{TOKEN} 5 1 1700000000000 {'07' * 32} - 1 * 1000"}
    with serve(command, [HERE]) as plain, serve(command, [hook, HERE]) as hooked:
        if send(hooked, "/orders", hooked_write) != send(hooked, "/orders", hooked_write):
            raise RuntimeError("the hook is not active")
        for kind, plain_headers, hooked_headers in (("command", write, hooked_write), ("read", None, None)):
            pairs = [(measure(plain, plain_headers), measure(hooked, hooked_headers)) for _ in range(rounds + 2)][2:]
            base = statistics.median(without for without, _ in pairs)
            low, ratio, high = statistics.quantiles(with_hook / without - 1 for without, with_hook in pairs)
            print(f"{name:18}{kind:9}{base:9.0f} us{base * ratio:+9.1f} us{ratio:+9.1%}   {low:+.1%} to {high:+.1%}")


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 40
    with tempfile.TemporaryDirectory() as directory:
        hook = Path(directory, "python")
        shutil.copytree(HERE.parent / "src", hook)
        Path(directory, "token").write_text(TOKEN)
        print(f"{'application':18}{'request':9}{'no hook':>12}{'hook adds':>12}{'median':>9}   quartiles")
        for name, command in SERVERS.items():
            compare(name, command, hook, rounds)


if __name__ == "__main__":
    main()
