"""The billing agent. Given an order's number, it checks the refund rule and pays."""

import os

import httpx
from a2a.helpers import new_text_part
from a2a.server.tasks import TaskUpdater

from server import serve

LIMIT = 100
PRICES = {"1001": 25, "1002": 40, "1003": 900, "1004": 60}

payments = httpx.AsyncClient(timeout=60, headers={"User-Agent": os.environ.get("HOSTNAME", "billing")})
refunded: dict[str, str] = {}


async def pay_refund(order: str, amount: int) -> str:
    # The key depends only on the order, so the payment service recognizes every repeat.
    headers = {"Idempotency-Key": f"refund-{order}"}
    response = await payments.post("http://payments/refunds", json={"order": order, "amount": amount}, headers=headers)
    return str(response.raise_for_status().json()["id"])


async def decide(order: str) -> str:
    price = PRICES.get(order)
    if price is None:
        return f"There is no order {order}."
    if price > LIMIT:
        return f"Order {order} needs a manager's approval, because {price} is above the limit of {LIMIT}."
    if order not in refunded:
        try:
            refunded[order] = await pay_refund(order, price)
        except httpx.HTTPError:
            return f"The payment for order {order} is not confirmed. Ask again later."
    return f"Order {order} is refunded as {refunded[order]}, because {price} is within the limit of {LIMIT}."


async def billing(text: str, task: TaskUpdater) -> None:
    await task.add_artifact([new_text_part(await decide(text.strip()))])


serve("billing", "Refunds the order whose number it is sent.", billing)
