"""The support agent. It streams a model's answer, and asks the billing agent when the model wants a refund."""

import asyncio
import json
import os
from typing import Any

import httpx
from a2a.client import A2AClientError, ClientConfig, create_client
from a2a.helpers import get_stream_response_text, new_text_message, new_text_part
from a2a.server.tasks import TaskUpdater
from a2a.types import Role, SendMessageRequest
from openai import AsyncOpenAI
from openai.types.chat import ChatCompletionFunctionToolParam

from server import serve

PROMPT = "You help a shop's customers. Request refunds with the tool, and report its result briefly."
REQUEST_REFUND: ChatCompletionFunctionToolParam = {
    "type": "function",
    "function": {
        "name": "request_refund",
        "description": "Ask billing to refund an order.",
        "parameters": {"type": "object", "properties": {"order": {"type": "string"}}, "required": ["order"]},
    },
}
BILLING_ATTEMPTS = 5
MODEL_CALLS = 4

model = AsyncOpenAI(
    base_url=os.environ.get("OPENAI_BASE_URL", "http://model/v1"), api_key=os.environ.get("OPENAI_API_KEY", "unused")
)
billing_config = ClientConfig(streaming=False, httpx_client=httpx.AsyncClient(timeout=120))
conversations: dict[str, list[Any]] = {}


async def request_refund(order: str) -> str:
    for attempt in range(BILLING_ATTEMPTS):
        try:
            billing = await create_client("http://billing", billing_config)
            request = SendMessageRequest(message=new_text_message(order, role=Role.ROLE_USER))
            return "".join([get_stream_response_text(reply) async for reply in billing.send_message(request)])
        except A2AClientError:
            # Asking again is safe, because billing refunds an order only once.
            await asyncio.sleep(2**attempt)
    return "Billing did not respond, so the refund may or may not be paid."


async def support(text: str, task: TaskUpdater) -> None:
    messages = conversations.setdefault(task.context_id, [{"role": "system", "content": PROMPT}])
    messages.append({"role": "user", "content": text})
    has_begun = False
    for _ in range(MODEL_CALLS):
        async with model.chat.completions.stream(model="gpt-4o", messages=messages, tools=[REQUEST_REFUND]) as stream:
            async for event in stream:
                if event.type == "content.delta" and event.delta:
                    await task.add_artifact([new_text_part(event.delta)], artifact_id="answer", append=has_begun)
                    has_begun = True
            reply = (await stream.get_final_completion()).choices[0].message
        if not reply.tool_calls:
            messages.append({"role": "assistant", "content": reply.content})
            return
        for call in reply.tool_calls:
            function = {"name": call.function.name, "arguments": call.function.arguments}
            result = await request_refund(str(json.loads(call.function.arguments)["order"]))
            messages += [
                {"role": "assistant", "tool_calls": [{"id": call.id, "type": "function", "function": function}]},
                {"role": "tool", "tool_call_id": call.id, "content": result},
            ]


serve("support", "Answers customers.", support)
