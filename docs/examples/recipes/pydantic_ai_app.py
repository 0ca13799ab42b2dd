"""A Pydantic AI agent that keeps each conversation's messages."""

import json
import os
import uuid
from collections.abc import AsyncIterator
from typing import Annotated

import uvicorn
from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse
from pydantic_ai import Agent, ModelMessage

agent = Agent("openai:gpt-4o", instructions="Be brief.")
history: dict[str, list[ModelMessage]] = {}
app = FastAPI()


@agent.tool_plain
def book(city: str) -> str:
    """Book a trip to a city."""
    return f"booking {uuid.uuid4()} for {city}"


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    result = await agent.run(message, message_history=history.get(name))
    history[name] = result.all_messages()
    return {"answer": result.output}


@app.post("/chat/{name}/stream")
async def stream(name: str, message: Annotated[str, Body(embed=True)]) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        async with agent.run_stream(message, message_history=history.get(name)) as result:
            # By default, tokens are grouped by the time of their arrival, which differs between replicas.
            async for delta in result.stream_text(delta=True, debounce_by=None):
                yield f"data: {json.dumps({'delta': delta})}\n\n"
        history[name] = result.all_messages()

    return StreamingResponse(events(), media_type="text/event-stream")


@app.get("/state")
async def save() -> dict[str, list[ModelMessage]]:
    return history


@app.post("/restore")
async def load(state: dict[str, list[ModelMessage]]) -> None:
    history.update(state)


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
