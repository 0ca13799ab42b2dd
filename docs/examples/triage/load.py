"""Sends tickets from 16 clients for ten seconds, and counts the decisions by the model pod that they used."""

import json
import os
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

CLIENTS = 16
SECONDS = 10


def send_until(url: str, deadline: float) -> list[str]:
    headers = {"Content-Type": "application/json"}
    if token := os.environ.get("TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    pods = []
    while time.monotonic() < deadline:
        with urlopen(Request(f"{url}/tickets", b'{"text": "I cannot log in"}', headers), timeout=60) as response:
            match = json.load(response)["match"]
        pods.append(match["pod"] if match else "no model")
    return pods


def main(url: str) -> None:
    start = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(send_until, url, start + SECONDS) for _ in range(CLIENTS)]
    counts = Counter(pod for client in clients for pod in client.result())
    print(f"{counts.total() / (time.monotonic() - start):.1f} decisions a second")
    for pod, count in sorted(counts.items()):
        print(f"{pod}: {count}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: load.py URL")
    main(sys.argv[1])
