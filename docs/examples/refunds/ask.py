"""Sends a message to the support agent, and prints its answer as it arrives."""

import argparse
import asyncio
import sys

import httpx
from a2a.client import ClientConfig, create_client, minimal_agent_card
from a2a.helpers import get_stream_response_text, new_text_message
from a2a.types import Role, SendMessageRequest, TaskState


async def ask(url: str, conversation: str, request_id: str, text: str) -> bool:
    # The agent's own card has its address in the cluster.
    card = minimal_agent_card(url, ["JSONRPC"])
    card.capabilities.streaming = True
    request = SendMessageRequest(message=new_text_message(text, context_id=conversation, role=Role.ROLE_USER))
    is_complete = False
    async with httpx.AsyncClient(timeout=120, headers={"Idempotency-Key": request_id}) as http:
        support = await create_client(card, ClientConfig(httpx_client=http))
        async for reply in support.send_message(request):
            print(get_stream_response_text(reply), end="", flush=True)
            is_complete = reply.status_update.status.state == TaskState.TASK_STATE_COMPLETED
    print()
    return is_complete


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("url")
parser.add_argument("text")
parser.add_argument("--id", required=True, help="a name for this message, which must be new")
parser.add_argument("--conversation", default="ann")
arguments = parser.parse_args()
if not asyncio.run(ask(arguments.url, arguments.conversation, arguments.id, arguments.text)):
    sys.exit("The task has failed.")
