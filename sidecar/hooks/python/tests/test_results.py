"""From generator 4 on, the results of jobs and calls reach the event loop in the order of submission."""

import asyncio
import contextlib
import threading
import time

import aiohttp
import anyio
import httpx
import pytest
import uvloop

import sidecar
from decree_hook import sequencer
from decree_hook.results import current_sequencer
from support import TIMEOUT, command


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request, monkeypatch):
    """Runs a coroutine in a command. No result is released early only because the machine is slow."""
    monkeypatch.setattr(sequencer, "JOB_HOLD_LIMIT", 3600)

    async def handle(coroutine, generator):
        with command(generator=generator):
            return await coroutine

    return lambda coroutine, generator=4: request.param(asyncio.wait_for(handle(coroutine, generator), TIMEOUT))


def submit(function, *args):
    return asyncio.get_running_loop().run_in_executor(None, function, *args)


@contextlib.contextmanager
def blocked_job():
    release = threading.Event()
    try:
        yield submit(release.wait, 2 * TIMEOUT)
    finally:
        release.set()


@pytest.mark.parametrize("in_thread", [asyncio.to_thread, anyio.to_thread.run_sync])
def test_jobs_overlap_and_each_outcome_is_handled_before_the_next(run, in_thread):
    overlapped = threading.Event()
    steps = []

    def slow():
        assert overlapped.wait(TIMEOUT)
        time.sleep(0.01)

    def failing():
        overlapped.set()
        raise KeyError

    async def tool(job):
        try:
            await in_thread(job)
        except KeyError:
            steps.append("error")
        for _ in range(3):
            await asyncio.gather(asyncio.sleep(0))
            steps.append(job.__name__)

    async def main():
        await asyncio.gather(tool(slow), tool(failing))

    run(main())
    assert steps == ["slow"] * 3 + ["error"] + ["failing"] * 3


@pytest.mark.parametrize(("generator", "warnings"), [(3, 0), (4, 1)])
def test_a_wait_for_the_first_result_ends_and_the_stall_is_reported(run, monkeypatch, capsys, generator, warnings):
    monkeypatch.setattr(sequencer, "JOB_HOLD_LIMIT", 0.01)

    async def main():
        with blocked_job() as blocked:
            done, _ = await asyncio.wait([blocked, submit(int, "5")], return_when=asyncio.FIRST_COMPLETED)
        return await blocked, [job.result() for job in done]

    assert run(main(), generator) == (True, [5])
    assert capsys.readouterr().err.count("command 7 got a later result before that of the job wait") == warnings


async def fail_after(work, seconds):
    with anyio.fail_after(seconds):
        return await work


@pytest.mark.parametrize("limit", [asyncio.wait_for, fail_after])
def test_only_unfinished_work_times_out(run, limit):
    async def main():
        with blocked_job() as blocked:
            finished = submit(int, "5")
            while not current_sequencer()._held:
                await asyncio.sleep(0.001)
            assert await limit(finished, 0.005) == 5
            with pytest.raises((TimeoutError, asyncio.TimeoutError)):
                await limit(blocked, 0.005)

    run(main())


def test_a_cancelled_job_holds_nothing(run):
    async def main():
        with blocked_job() as blocked:
            blocked.cancel()
            return await submit(int, "5")

    assert run(main()) == 5


def test_a_job_of_another_command_holds_nothing(run):
    async def main():
        with blocked_job(), command(generator=4, position=8):
            return await submit(int, "5")

    assert run(main()) == 5


def test_a_command_that_is_never_idle_gets_its_result(run):
    async def main():
        job = submit(int, "5")
        while not job.done():
            await asyncio.sleep(0)
        return job.result()

    assert run(main()) == 5


def test_a_job_can_wait_for_a_coroutine_that_submits_another(run):
    def outer(loop):
        return asyncio.run_coroutine_threadsafe(asyncio.to_thread(int, "5"), loop).result(TIMEOUT)

    async def main():
        return await asyncio.to_thread(outer, asyncio.get_running_loop())

    assert run(main()) == 5


async def post_with_httpx(url):
    async with httpx.AsyncClient(verify=False) as client, client.stream("POST", url, content='"stream":true') as reply:
        yield await reply.aread()


async def post_with_aiohttp(url):
    async with aiohttp.ClientSession() as session, session.post(url, data='"stream":true') as reply:
        yield b"".join([line async for line in reply.content])


@pytest.mark.parametrize("post", [post_with_httpx, post_with_aiohttp])
def test_calls_return_in_order_with_their_bodies(run, post):
    replies = []

    async def call(server):
        async for body in post(server.upstream.replace("127.0.0.1", "localhost")):
            replies.append((server, body))

    async def main():
        await asyncio.gather(call(slow), call(fast))

    with sidecar.running(slow=True) as slow, sidecar.running() as fast:
        run(main())
    assert replies == [(slow, sidecar.EVENTS), (fast, sidecar.EVENTS)]


@pytest.mark.parametrize("post", [post_with_httpx, post_with_aiohttp])
@pytest.mark.parametrize("generator", [4, 7])
def test_the_largest_recorded_response_keeps_its_place(run, post, generator):
    """The log's protocol level sets the sidecar's limit, so a command of any generator can get such a response."""
    lengths = []

    async def call(url):
        async for body in post(url):
            lengths.append(len(body))

    async def main():
        await asyncio.gather(call(f"{server.upstream}/largest"), call(server.upstream))

    with sidecar.running() as server:
        run(main(), generator)
    assert lengths == [len(sidecar.LARGEST_RECORDED), len(sidecar.EVENTS)]
