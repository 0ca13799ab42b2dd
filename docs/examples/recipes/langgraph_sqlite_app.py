"""A LangGraph agent whose checkpoints are in the SQLite file that its argument names."""

import json
import os
import sys
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any

import uvicorn
from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse
from langchain.agents import create_agent
from langchain_core.messages import AIMessage, HumanMessage, messages_to_dict
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver

PROMPT = "Be brief."


def book(city: str) -> str:
    """Book a trip to a city."""
    return f"booking {uuid.uuid4()} for {city}"


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncSqliteSaver.from_conn_string(sys.argv[1]) as saver:
        await saver.setup()
        app.state.saver = saver
        model = ChatOpenAI(model="gpt-4o", stream_chunk_timeout=None)
        app.state.agent = create_agent(model, [book], checkpointer=saver, system_prompt=PROMPT)
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    thread = {"configurable": {"thread_id": name}}
    result = await app.state.agent.ainvoke({"messages": [HumanMessage(message)]}, thread)
    return {"answer": result["messages"][-1].content}


@app.post("/chat/{name}/stream")
async def stream(name: str, message: Annotated[str, Body(embed=True)]) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        question = {"messages": [HumanMessage(message)]}
        thread = {"configurable": {"thread_id": name}}
        async for chunk, _ in app.state.agent.astream(question, thread, stream_mode="messages"):
            if isinstance(chunk, AIMessage) and chunk.text:
                yield f"data: {json.dumps({'delta': chunk.text})}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


@app.get("/state")
async def conversations() -> dict[str, Any]:
    state: dict[str, Any] = {}
    # The newest checkpoint comes first.
    async for saved in app.state.saver.alist(None):
        name = saved.config["configurable"]["thread_id"]
        if name not in state:
            state[name] = messages_to_dict(saved.checkpoint["channel_values"].get("messages", []))
    return state


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
