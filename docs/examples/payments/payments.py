"""A payment's features and decision, and synthetic payments. None of this data comes from real cardholders."""

import gzip
import json
import math
import random
from collections.abc import Iterator
from typing import Any, NamedTuple

Payment = dict[str, Any]

FRAUD_RATE = 0.1
MAX_QUANTITY = 1e9
GZIP_MAGIC = b"\x1f\x8b"


class Decision(NamedTuple):
    id: str
    outcome: str
    reason: str
    payment: Payment


def read_decision(body: bytes) -> Decision | None:
    """Parses an event's data, which is OPA's response. OPA compresses a long one if its client accepts that."""
    try:
        result = json.loads(gzip.decompress(body) if body.startswith(GZIP_MAGIC) else body)["result"]
        return Decision(str(result["id"]), str(result["outcome"]), str(result["reason"]), dict(result["payment"]))
    except (KeyError, RecursionError, TypeError, ValueError):
        return None


def features(payment: Payment) -> dict[str, float]:
    """Raises KeyError, TypeError or ValueError if the payment is invalid."""
    amount, distance, online = payment["amount"], payment["distanceKm"], payment["online"]
    if not (0 <= amount <= MAX_QUANTITY and 0 <= distance <= MAX_QUANTITY and isinstance(online, bool)):
        raise ValueError("invalid payment")
    return {"amount": math.log1p(amount), "distance": math.log1p(distance), "online": float(online)}


def synthetic(count: int, seed: int) -> Iterator[tuple[Payment, bool]]:
    """Yields payments, each with whether it is fraud. Fraud tends to be larger, further from home and online."""
    generator = random.Random(seed)
    for _ in range(count):
        is_fraud = generator.random() < FRAUD_RATE
        amount, distance, online = (300, 400, 0.85) if is_fraud else (30, 8, 0.3)
        payment = {
            "card": f"card-{generator.randrange(1000)}",
            "amount": round(generator.lognormvariate(math.log(amount), 1.0), 2),
            "distanceKm": round(generator.lognormvariate(math.log(distance), 1.5)),
            "online": generator.random() < online,
        }
        yield payment, is_fraud
