"""A Pydantic AI agent that keeps each conversation's messages."""

import os
import uuid
from typing import Annotated

import uvicorn
from fastapi import Body, FastAPI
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


@app.get("/state")
async def save() -> dict[str, list[ModelMessage]]:
    return history


@app.post("/restore")
async def load(state: dict[str, list[ModelMessage]]) -> None:
    history.update(state)


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
