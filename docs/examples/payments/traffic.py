"""Sends synthetic payments to the rules engine, and counts the outcomes."""

import argparse
import json
import urllib.request
from collections import Counter
from typing import Any

from payments import synthetic


def post(url: str, body: object) -> Any:
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    # The engine is local or inside the cluster, so a proxy from the environment must not be used.
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
        return json.load(response)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=300)
    parser.add_argument("--rules", default="http://127.0.0.1:8080")
    options = parser.parse_args()
    counts: Counter[tuple[str, bool]] = Counter()
    for payment, is_fraud in synthetic(options.count, seed=2):
        decision = post(f"{options.rules}/v1/data/payments/decision", {"input": payment})["result"]
        counts[decision["outcome"], is_fraud] += 1
    print("OUTCOME    GENUINE  FRAUD")
    for outcome in ("approve", "challenge", "decline"):
        print(f"{outcome:9}  {counts[outcome, False]:7}  {counts[outcome, True]:5}")


if __name__ == "__main__":
    main()
