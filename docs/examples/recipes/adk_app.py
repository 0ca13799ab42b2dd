"""An agent of Google's Agent Development Kit (ADK), with one in-memory session for each conversation."""

import json
import os
import uuid
from collections.abc import AsyncIterator
from typing import Annotated

import uvicorn
from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse
from google.adk.agents import LlmAgent
from google.adk.agents.run_config import RunConfig, StreamingMode  # type: ignore[attr-defined]
from google.adk.events import Event
from google.adk.integrations.openai import OpenAILlm
from google.adk.runners import Runner
from google.adk.sessions import InMemorySessionService
from google.genai.types import Content, Part

APP = "assistant"
USER = "user"


def book(city: str) -> str:
    """Book a trip to a city."""
    return f"booking {uuid.uuid4()} for {city}"


agent = LlmAgent(name=APP, model=OpenAILlm(model="gpt-4o"), instruction="Be brief.", tools=[book])
sessions = InMemorySessionService()
runner = Runner(app_name=APP, agent=agent, session_service=sessions, auto_create_session=True)
app = FastAPI()


def run(name: str, message: str, mode: StreamingMode) -> AsyncIterator[Event]:
    content = Content(role="user", parts=[Part(text=message)])
    config = RunConfig(streaming_mode=mode)
    return runner.run_async(user_id=USER, session_id=name, new_message=content, run_config=config)


def text(event: Event) -> str:
    parts = event.content.parts if event.content else None
    return "".join(part.text or "" for part in parts or [])


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    return {"answer": "".join([text(event) async for event in run(name, message, StreamingMode.NONE)])}


@app.post("/chat/{name}/stream")
async def stream(name: str, message: Annotated[str, Body(embed=True)]) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        async for event in run(name, message, StreamingMode.SSE):
            if event.partial and text(event):
                yield f"data: {json.dumps({'delta': text(event)})}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


@app.get("/state")
async def save() -> dict[str, list[Event]]:
    state = {}
    for listed in (await sessions.list_sessions(app_name=APP, user_id=USER)).sessions:
        session = await sessions.get_session(app_name=APP, user_id=USER, session_id=listed.id)
        state[listed.id] = session.events if session else []
    return state


@app.post("/restore")
async def load(state: dict[str, list[Event]]) -> None:
    for name, events in state.items():
        session = await sessions.create_session(app_name=APP, user_id=USER, session_id=name)
        for event in events:
            await sessions.append_event(session, event)


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
