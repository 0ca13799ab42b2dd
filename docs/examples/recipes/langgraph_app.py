"""A LangGraph agent with one thread for each conversation."""

import json
import os
import uuid
from collections.abc import AsyncIterator
from typing import Annotated, Any

import uvicorn
from fastapi import Body, FastAPI
from fastapi.responses import StreamingResponse
from langchain.agents import create_agent
from langchain_core.messages import AIMessage, HumanMessage, messages_from_dict, messages_to_dict
from langchain_core.runnables import RunnableConfig
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver


def book(city: str) -> str:
    """Book a trip to a city."""
    return f"booking {uuid.uuid4()} for {city}"


saver = InMemorySaver()
model = ChatOpenAI(model="gpt-4o", stream_chunk_timeout=None)
agent = create_agent(model, [book], checkpointer=saver, system_prompt="Be brief.")
app = FastAPI()


def thread(name: str) -> RunnableConfig:
    return {"configurable": {"thread_id": name, "checkpoint_ns": ""}}


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, str]:
    result = await agent.ainvoke({"messages": [HumanMessage(message)]}, thread(name))
    return {"answer": result["messages"][-1].content}


@app.post("/chat/{name}/stream")
async def stream(name: str, message: Annotated[str, Body(embed=True)]) -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        question: Any = {"messages": [HumanMessage(message)]}
        async for chunk, _ in agent.astream(question, thread(name), stream_mode="messages"):
            if isinstance(chunk, AIMessage) and chunk.text:
                yield f"data: {json.dumps({'delta': chunk.text})}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")


@app.post("/chat/{name}/stop", status_code=204)
async def stop() -> None:
    """Decree has ended the running turn by the time it delivers this request."""


@app.get("/state")
async def save() -> dict[str, Any]:
    state = {}
    for name in saver.storage:
        if latest := saver.get_tuple(thread(name)):
            messages = messages_to_dict(latest.checkpoint["channel_values"].get("messages", []))
            checkpoint = {**latest.checkpoint, "channel_values": {}}
            state[name] = {"checkpoint": checkpoint, "metadata": latest.metadata, "messages": messages}
    return state


@app.post("/restore")
async def load(state: dict[str, Any]) -> None:
    for name, saved in state.items():
        checkpoint = saved["checkpoint"]
        checkpoint["channel_values"]["messages"] = messages_from_dict(saved["messages"])
        saver.put(thread(name), checkpoint, saved["metadata"], checkpoint["channel_versions"])


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
