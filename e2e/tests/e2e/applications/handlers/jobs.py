"""Responds with 202, and works on in a background task."""

import asyncio
import os
import time
from pathlib import Path
from urllib.request import urlopen

from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

API = f"http://{os.environ['DECREE_API']}/v1"
jobs: dict[str, list[str]] = {}
# The times that health checks saw, and by how much one was ahead of the last command that waited for it.
health_times: list[float] = []
leads: list[float] = []


def call(path: str, body: str) -> str:
    with urlopen(API + path, body.encode()) as response:
        return str(response.read().decode())


def ask_model(name: str, delays: list[float]) -> None:
    if Path(f"broken-{os.getpid()}").exists():
        raise RuntimeError("the test has broken this copy")
    for number, delay in enumerate(delays):
        time.sleep(delay)
        answer = call("/upstreams/llm/", f"{name}-{number}")
        jobs.setdefault(name, []).append(answer)


def commit_at_gate(name: str) -> None:
    while not Path("gate").exists():
        time.sleep(0.05)
    call("/barrier", "")
    jobs[name] = []


def read_url(url: str) -> None:
    with urlopen(url) as response:
        jobs.setdefault("a", []).append(str(response.status))


async def submit(request: Request) -> Response:
    if Path(f"full-{os.getpid()}").exists():
        return Response(status_code=500)
    task = BackgroundTask(ask_model, request.path_params["name"], await request.json())
    return Response(status_code=202, background=task)


async def submit_gated(request: Request) -> Response:
    return Response(status_code=202, background=BackgroundTask(commit_at_gate, request.path_params["name"]))


async def submit_read(request: Request) -> Response:
    return Response(status_code=202, background=BackgroundTask(read_url, await request.json()))


async def save(_: Request) -> Response:
    return JSONResponse(dict(sorted(jobs.items())))


async def load(request: Request) -> Response:
    jobs.update(await request.json())
    return Response()


async def health(_: Request) -> Response:
    health_times.append(time.monotonic())
    return JSONResponse(leads)


async def await_health_check(_: Request) -> Response:
    start = time.monotonic()
    health_times.clear()
    # The first may have been sent before this command.
    while len(health_times) < 2:
        await asyncio.sleep(0.05)
    leads.append(health_times[-1] - start)
    return Response()


app = Starlette(
    routes=[
        Route("/jobs/{name}", submit, methods=["POST"]),
        Route("/jobs/{name}", save),
        Route("/jobs/{name}/gated", submit_gated, methods=["POST"]),
        Route("/jobs/a/read", submit_read, methods=["POST"]),
        Route("/jobs/{name}/health", await_health_check, methods=["POST"]),
        Route("/state", save),
        Route("/load", load, methods=["POST"]),
        Route("/health", health),
    ]
)
