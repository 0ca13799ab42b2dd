"""A LangGraph agent that books a trip only after a second request has approved it."""

import os
import uuid
from typing import Annotated, Any

import uvicorn
from fastapi import Body, FastAPI, HTTPException
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware
from langchain_core.messages import HumanMessage
from langchain_core.runnables import RunnableConfig
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.types import Command

bookings: list[str] = []


def book(city: str) -> str:
    """Book a trip to a city."""
    bookings.append(city)
    return f"booking {uuid.uuid4()} for {city}"


approvals: Any = HumanInTheLoopMiddleware(interrupt_on={"book": True})
agent = create_agent(ChatOpenAI(model="gpt-4o"), [book], checkpointer=InMemorySaver(), middleware=[approvals])
app = FastAPI()


def thread(name: str) -> RunnableConfig:
    return {"configurable": {"thread_id": name}}


async def pending(name: str) -> list[Any]:
    state = await agent.aget_state(thread(name))
    return [action["args"] for interrupt in state.interrupts for action in interrupt.value["action_requests"]]


async def run(name: str, step: Any) -> dict[str, Any]:
    result = await agent.ainvoke(step, thread(name))
    return {"answer": result["messages"][-1].content, "pending": await pending(name)}


@app.post("/chat/{name}")
async def chat(name: str, message: Annotated[str, Body(embed=True)]) -> dict[str, Any]:
    return await run(name, {"messages": [HumanMessage(message)]})


@app.post("/chat/{name}/approve")
async def approve(name: str) -> dict[str, Any]:
    decisions = [{"type": "approve"} for _ in await pending(name)]
    if not decisions:
        raise HTTPException(409, "nothing waits for approval")
    return await run(name, Command(resume={"decisions": decisions}))


@app.get("/bookings")
async def list_bookings() -> list[str]:
    return sorted(bookings)


uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
