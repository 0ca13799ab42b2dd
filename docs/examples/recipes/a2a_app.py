"""An A2A agent whose requests last until their tasks stop, even if the client has its response earlier."""

import asyncio
import os
from contextvars import ContextVar

import uvicorn
from a2a.helpers import new_task_from_user_message, new_text_part
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.context import ServerCallContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types import AgentCard, AgentInterface, Message, SendMessageRequest, Task, TaskState, UnsupportedOperationError
from openai import AsyncOpenAI
from starlette.applications import Starlette
from starlette.types import Receive, Scope, Send

RUNNING = (TaskState.TASK_STATE_SUBMITTED, TaskState.TASK_STATE_WORKING)

model = AsyncOpenAI()
store = InMemoryTaskStore()
# Each request has its own list, so it never waits for the task of another conversation.
started: ContextVar[list[tuple[str, ServerCallContext]]] = ContextVar("started")


class Assistant(AgentExecutor):
    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        assert context.message
        task = new_task_from_user_message(context.message)
        await event_queue.enqueue_event(task)
        question = context.get_user_input()
        reply = await model.chat.completions.create(model="gpt-4o", messages=[{"role": "user", "content": question}])
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        await updater.add_artifact([new_text_part(reply.choices[0].message.content or "")])
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise UnsupportedOperationError


class Handler(DefaultRequestHandler):
    """Notes the task that a request has started."""

    async def on_message_send(self, params: SendMessageRequest, context: ServerCallContext) -> Message | Task:
        result: Message | Task = await super().on_message_send(params, context)
        if isinstance(result, Task):
            started.get().append((result.id, context))
        return result


async def wait_for_tasks(scope: Scope, receive: Receive, send: Send) -> None:
    """Wraps the ASGI application, and returns once the request's task has ended or needs input."""
    started.set([])
    await app(scope, receive, send)
    for task_id, context in started.get():
        while (task := await store.get(task_id, context)) and task.status.state in RUNNING:
            await asyncio.sleep(0.02)


interface = AgentInterface(url="http://assistant/", protocol_binding="JSONRPC", protocol_version="1.0")
card = AgentCard(name="assistant", description="Answers questions.", version="1", supported_interfaces=[interface])
app = Starlette(
    routes=[*create_agent_card_routes(card), *create_jsonrpc_routes(Handler(Assistant(), store, card), "/")]
)
uvicorn.run(wait_for_tasks, port=int(os.environ.get("PORT", "8000")), log_level="warning")
