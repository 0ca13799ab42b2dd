"""An agent of the OpenAI Agents SDK, with one in-memory session for each conversation."""

import json
import os
import uuid
from collections.abc import AsyncIterator
from typing import Annotated, Any

import uvicorn
from agents import Agent, Runner, SQLiteSession, function_tool, set_tracing_disabled
from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse

# Every replica and every replay would upload the same trace.
set_tracing_disabled(True)


@function_tool
def book(city: str) -> str:
    """Book a trip to a city."""
    return f"booking {uuid.uuid4()} for {city}"


agent = Agent(name="Assistant", model="gpt-4o", instructions="Be brief.", tools=[book])
sessions: dict[str, SQLiteSession] = {}
app = FastAPI()


def session(name: str) -> SQLiteSession:
    if name not in sessions:
        sessions[name] = SQLiteSession(name)
    return sessions[name]


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    result = await Runner.run(agent, message, session=session(name))
    return {"answer": result.final_output}


@app.post("/chat/{name}/stream")
async def stream(name: str, message: Annotated[str, Body(embed=True)]) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        async for event in Runner.run_streamed(agent, message, session=session(name)).stream_events():
            if event.type == "raw_response_event" and event.data.type == "response.output_text.delta":
                yield f"data: {json.dumps({'delta': event.data.delta})}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


@app.get("/state")
async def save() -> dict[str, Any]:
    return {name: await sessions[name].get_items() for name in list(sessions)}


@app.post("/restore")
async def load(state: dict[str, Any]) -> None:
    for name, items in state.items():
        await session(name).add_items(items)


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
