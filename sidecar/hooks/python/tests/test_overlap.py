"""Commands of generator 3 get the values of serial delivery, however they overlap."""

import asyncio
import io
import operator
import queue
import random
import time
import uuid
from collections.abc import Awaitable, Callable
from contextvars import Context
from functools import partial
from typing import Annotated, Any

import aiohttp
import anyio
import httpx
import pytest
import uuid6
import uuid_utils
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import StateGraph

from decree_hook.calls import Call
from decree_hook.calls.settings import Limits
from decree_hook.routes import Url
from decree_hook.servers.asgi import _serve
from sidecar import running
from support import TIMEOUT, TOKEN, command

Handler = Callable[[int], Awaitable[Any]]
POSITIONS = [1, 2, 3]
STANDARD_UUIDS = [getattr(uuid, name) for name in ("uuid1", "uuid4", "uuid6", "uuid7") if hasattr(uuid, name)]


def mark() -> bytes:
    call = Call("POST", Url("http", "127.0.0.1", 7070, "/v1/upstreams/llm"), [], lambda: False)
    return call.header_changes(False, Limits(None))["decree-command"].encode()


def observe() -> list[object]:
    functions = [*STANDARD_UUIDS, uuid6.uuid6, uuid6.uuid7, uuid_utils.uuid1, uuid_utils.uuid6, uuid_utils.uuid7]
    return [mark(), time.time(), random.random(), *(str(function()) for function in functions)]


async def deliver(create: Callable[[], Handler], generator: int, groups: list[list[int]]) -> dict[int, Any]:
    """Delivers to a new application. A group's commands all begin before any runs, and all run before any ends."""
    handler, results = create(), {}

    async def handle(position: int, group: list[int], done: asyncio.Event) -> None:
        # Position 1 has an earlier log time, and all others have the same.
        with command(f"{position:064x}", 1_700_000_000_000 + min(position, 2), generator, position):
            await asyncio.sleep(0)
            results[position] = await handler(position)
            if results.keys() >= set(group):
                done.set()
            await done.wait()

    for group in groups:
        done = asyncio.Event()
        await asyncio.wait_for(asyncio.gather(*(handle(position, group, done) for position in group)), TIMEOUT)
    return results


def assert_serial_values(create: Callable[[], Handler], *groups: list[int]) -> dict[int, Any]:
    serial = [[position] for group in groups for position in group]
    expected = asyncio.run(deliver(create, 2, serial))
    for order in (serial, list(groups), [group[::-1] for group in groups]):
        assert asyncio.run(deliver(create, 3, order)) == expected, order
    return expected


def test_tasks_and_threads_keep_their_values() -> None:
    async def handler(_: int) -> object:
        first = observe()
        await asyncio.sleep(0.001)
        return first, await asyncio.gather(asyncio.to_thread(observe), anyio.to_thread.run_sync(observe)), observe()

    assert_serial_values(lambda: handler, POSITIONS)


@pytest.mark.parametrize(("resource", "in_task"), [(object, False), (io.BytesIO, False), (io.BytesIO, True)])
def test_a_connection_that_another_command_opened_carries_no_command(resource: type, in_task: bool) -> None:
    async def query(pool: queue.Queue) -> object:
        connection = resource() if pool.empty() else pool.get()
        seen = observe()
        pool.put(connection)
        return seen

    def create() -> Handler:
        pool = queue.Queue()
        return lambda _: asyncio.create_task(query(pool)) if in_task else query(pool)

    assert_serial_values(create, POSITIONS)


@pytest.mark.parametrize("workers", [1, 3])
@pytest.mark.parametrize("waits", [True, False])
def test_a_worker_serves_others_while_the_command_that_started_it_runs(workers: int, waits: bool) -> None:
    def create() -> Handler:
        jobs, tasks = asyncio.Queue(), []

        async def work() -> None:
            while True:
                await (await jobs.get())
                await asyncio.sleep(0)

        async def job(result: asyncio.Future) -> None:
            result.set_result(observe())

        async def handler(_: int) -> object:
            if not tasks:
                tasks.extend(asyncio.create_task(work()) for _ in range(workers))
                if waits:
                    await asyncio.sleep(0)  # Another command's job comes first.
            result = asyncio.Future()
            jobs.put_nowait(job(result))
            return await result, observe()

        return handler

    assert_serial_values(create, POSITIONS)


def test_a_handler_can_become_a_worker_after_its_response(generator: int) -> None:
    async def main() -> bytes:
        jobs, sent = asyncio.Queue(), asyncio.LifoQueue()

        async def application(_scope: object, _receive: object, send: Any) -> bytes:
            await send({"type": "http.response.body"})
            await jobs.get()
            return mark()

        headers = [(b"decree-hook", f"{TOKEN} {generator} 1 0 {1:064x}".encode())]
        connection = {"type": "http", "path": "/", "headers": headers}
        first = asyncio.create_task(_serve(application, connection, None, sent.put))
        await sent.get()
        with command(position=2):
            jobs.put_nowait("job")
        return await first

    assert asyncio.run(asyncio.wait_for(main(), TIMEOUT)) == b"2"


def test_a_new_queue_is_not_taken_for_a_freed_pool() -> None:
    pools = [queue.SimpleQueue() for _ in range(16)]
    for pool in pools:
        pool.put("connection")
    with command(generator=3):
        while pools:
            pools.pop().get()
        queues = [queue.SimpleQueue() for _ in range(1000)]
        for jobs in queues:
            jobs.put("job")
    assert {Context().run(lambda jobs: jobs.get() and mark(), jobs) for jobs in queues} == {b"7"}


@pytest.mark.parametrize(
    "connect",
    [
        lambda: httpx.AsyncClient(limits=httpx.Limits(max_connections=1), timeout=TIMEOUT, verify=False),
        lambda: aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1)),
    ],
)
def test_calls_that_wait_for_one_connection_keep_their_marks(connect: Callable[[], Any]) -> None:
    def create() -> Handler:
        client, remaining = connect(), set(POSITIONS)

        async def handler(position: int) -> object:
            response = await client.post(f"{sidecar.upstream}/{position}")
            if isinstance(response, aiohttp.ClientResponse):
                await response.read()
            seen = observe()
            remaining.remove(position)
            if not remaining:
                await client.__aexit__(None, None, None)
            return seen

        return handler

    with running() as sidecar:
        assert_serial_values(create, POSITIONS)
    assert sidecar.marks() == [path[-1] for _, path, *_ in sidecar.calls]


@pytest.mark.parametrize("in_thread", [False, True])
def test_checkpoint_ids_are_equal_and_increase_within_each_conversation(in_thread: bool) -> None:
    def create() -> Handler:
        builder = StateGraph(Annotated[list, operator.add]).add_node("answer", lambda _: [observe()])
        agent = builder.set_entry_point("answer").compile(InMemorySaver())
        invoke = partial(asyncio.to_thread, agent.invoke) if in_thread else agent.ainvoke

        async def handler(position: int) -> object:
            config = {"configurable": {"thread_id": str(position % 3)}}
            await invoke([position], config)
            return list(agent.get_state_history(config))

        return handler

    histories = assert_serial_values(create, POSITIONS, [4, 5, 6])
    for position in (4, 5, 6):
        # The saver sorts a history by ID.
        assert [state.metadata["step"] for state in histories[position]] == [4, 3, 2, 1, 0, -1]
