"""Reports the CPU time that the hook adds to a Spring Boot service, at start-up and for each request.

Usage: bench.py HOOK_JAR [STARTS [ROUNDS]], where STARTS is 0 or at least 2

One service runs with the hook and one without. They start at the same time and receive short batches in turn, so that
load on the machine affects them alike. Start-up lasts until the first response, and counts every thread. Requests are
measured after a warm-up, without the JIT compiler's threads, whose work does not depend on the number of requests.
"""

from __future__ import annotations

import http.client
import itertools
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOKEN = "5a" * 32
BATCH = 100
WARM_UP_ROUNDS = 200
TIMEOUT = 300
FLAGS = [
    "--server.address=127.0.0.1",
    "--server.tomcat.max-keep-alive-requests=-1",
    f"--server.tomcat.keep-alive-timeout={TIMEOUT}s",
    "--spring.main.banner-mode=off",
    "--spring.jpa.open-in-view=false",
    "--logging.level.root=warn",
]
positions = itertools.count(1)


class Service:
    def __init__(self, hook: Path | None) -> None:
        with socket.create_server(("127.0.0.1", 0)) as placeholder:
            port = placeholder.getsockname()[1]
        agent = [f"-javaagent:{hook}"] if hook else []
        jar = HERE / "target/shop.jar"
        self.is_hooked = hook is not None
        self.process = subprocess.Popen(["java", *agent, "-Xmx512m", "-jar", jar, f"--server.port={port}", *FLAGS])
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)

    def close(self) -> None:
        self.connection.close()
        if self.process.poll() is not None:
            print(f"a service ended early, with status {self.process.returncode}", file=sys.stderr)
        self.process.kill()
        self.process.wait()

    def is_listening(self) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError("the service has exited")
        with suppress(ConnectionRefusedError):
            self.connection.connect()
        return self.connection.sock is not None

    def send(self, method: str, path: str, position: int | None = None) -> bytes:
        """Sends a read, or a POST request as a command."""
        headers = {"Content-Type": "application/json"}
        if method == "POST" and self.is_hooked:
            position = position or next(positions)
            log_time = 1_700_000_000_000 + position
            headers["decree-hook"] = f"{TOKEN} 5 {position} {log_time} {position:064x} - {position} * 1000"
        self.connection.request(method, path, b'{"item": "book"}' if method == "POST" else None, headers)
        response = self.connection.getresponse()
        if response.status != 200:
            raise RuntimeError(f"{path} returned {response.status}")
        return response.read()

    def total_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        user, system = fields[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def thread_nanoseconds(self) -> dict[str, int]:
        times = {}
        for thread in Path(f"/proc/{self.process.pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                if "Compiler" not in (thread / "comm").read_text():
                    times[thread.name] = int((thread / "schedstat").read_text().split()[0])
        return times

    def microseconds_per_request(self, method: str, path: str) -> float:
        before = self.thread_nanoseconds()
        for _ in range(BATCH):
            self.send(method, path)
        after = self.thread_nanoseconds()
        return sum(used - before.get(thread, 0) for thread, used in after.items()) / BATCH / 1000


@contextmanager
def start_pair(hook: Path) -> Iterator[tuple[list[Service], list[float]]]:
    """Yields a service without the hook and one with it, and the CPU seconds in which each has started."""
    with closing(Service(None)) as plain, closing(Service(hook)) as hooked:
        services = [plain, hooked]
        seconds: dict[Service, float] = {}
        deadline = time.monotonic() + TIMEOUT
        while len(seconds) < len(services):
            if time.monotonic() > deadline:
                raise TimeoutError("the services did not start")
            for service in services:
                if service not in seconds and service.is_listening():
                    service.send("POST", "/purchases")
                    seconds[service] = service.total_seconds()
            time.sleep(0.05)
        if hooked.send("POST", "/quotes", 1) != hooked.send("POST", "/quotes", 1):
            raise RuntimeError("the hook is not active")
        yield services, [seconds[service] for service in services]


def report(name: str, unit: str, pairs: list[list[float]]) -> None:
    base = statistics.median(plain for plain, _ in pairs)
    low, ratio, high = statistics.quantiles((hooked / plain - 1 for plain, hooked in pairs), method="inclusive")
    print(f"{name:26}{base:9.1f} {unit:2}{base * ratio:+9.1f} {unit:2}{ratio:+9.1%}   {low:+.1%} to {high:+.1%}", flush=True)


def compare_starts(hook: Path, starts: int) -> None:
    pairs = []
    for _ in range(starts):
        with start_pair(hook) as (_, seconds):
            pairs.append(seconds)
    report("start-up", "s", pairs)


def compare_requests(hook: Path, rounds: int) -> None:
    with start_pair(hook) as (services, _):
        rows = [json.loads(service.send("POST", "/purchases"))["id"] for service in services]
        kinds = {
            "command, one insert": ("POST", ["/purchases"] * 2),
            "command, no database": ("POST", ["/quotes"] * 2),
            "read, one select": ("GET", [f"/purchases/{row}" for row in rows]),
        }
        results: dict[str, list[list[float]]] = {name: [] for name in kinds}
        for _ in range(WARM_UP_ROUNDS + rounds):
            for name, (method, paths) in kinds.items():
                results[name].append([s.microseconds_per_request(method, path) for s, path in zip(services, paths)])
        for name, pairs in results.items():
            report(name, "us", pairs[WARM_UP_ROUNDS:])


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    starts = int(sys.argv[2]) if len(sys.argv) > 2 else 5
    rounds = int(sys.argv[3]) if len(sys.argv) > 3 else 60
    subprocess.run(["mvn", "--batch-mode", "--quiet", "package"], cwd=HERE, check=True, timeout=TIMEOUT)
    with tempfile.TemporaryDirectory() as directory:
        hook = Path(directory, "java/decree-hook.jar")
        hook.parent.mkdir()
        shutil.copy(sys.argv[1], hook)
        Path(directory, "status").mkdir()
        Path(directory, "token").write_text(TOKEN)
        print(f"{'':26}{'no hook':>12}{'hook adds':>12}{'median':>9}   quartiles")
        if starts:
            compare_starts(hook, starts)
        compare_requests(hook, rounds)


if __name__ == "__main__":
    main()
