"""What a client does must not depend on the duration of a call, or on earlier calls."""

import asyncio
import os
import random
import time
import uuid

import aiohttp
import openai
import pytest
import requests
import uvloop

from sidecar import running
from support import LOG_TIME, UUIDS, command, in_command, read

LOOPS = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


def observe():
    return time.time(), random.random(), uuid.uuid4(), os.urandom(8)


def prompt():
    return {"model": "m", "messages": [{"role": "user", "content": str(observe())}]}


def consult(client):
    client.chat.completions.create(**prompt())
    text = "".join(chunk.choices[0].delta.content for chunk in client.chat.completions.create(**prompt(), stream=True))
    client.files.create(purpose="batch", file=("a.txt", str(observe()).encode()))
    client.embeddings.create(model="m", input="retried", encoding_format="float")
    return text, *observe()


async def consult_asynchronously(client):
    await client.chat.completions.create(**prompt())
    stream = await client.chat.completions.create(**prompt(), stream=True)
    text = "".join([chunk.choices[0].delta.content async for chunk in stream])
    await client.files.create(purpose="batch", file=("a.txt", str(observe()).encode()))
    await client.embeddings.create(model="m", input="retried", encoding_format="float")
    return text, *observe()


def assert_replicas_agree(replica):
    """Compares a new client whose calls are slow with a used one whose calls are fast."""
    with running(slow=True) as slow, running() as fast:
        result = replica(slow.upstream, used=False)
        assert replica(fast.upstream, used=True) == result
    assert fast.calls[5:] == slow.calls
    assert fast.marks() == ["none"] * 5 + ["7"] * 5
    assert result[0] == "abc"
    assert 0.375 <= result[1] - LOG_TIME <= 0.5, "only the backoff advances the clock"


def test_the_openai_client_behaves_equally_in_all_replicas():
    def replica(url, used):
        with openai.OpenAI(base_url=url, api_key="unused") as client:
            if used:
                with read():
                    consult(client)
            with command():
                return consult(client)

    assert_replicas_agree(replica)


@LOOPS
def test_the_asynchronous_openai_client_behaves_equally_in_all_replicas(run):
    async def replica(url, used):
        async with openai.AsyncOpenAI(base_url=url, api_key="unused") as client:
            if used:
                with read():
                    await consult_asynchronously(client)
            with command():
                return await consult_asynchronously(client)

    assert_replicas_agree(lambda url, used: run(replica(url, used)))


def test_the_first_call_of_an_openai_client_does_not_reorder_the_draws_of_parallel_tasks():
    async def step(client):
        identifier = str(uuid.uuid4())
        await client.chat.completions.create(model="m", messages=[])
        return identifier

    async def main(url):
        async with openai.AsyncOpenAI(base_url=url, api_key="unused") as client:
            with command(generator=1):
                first = await asyncio.gather(step(client), step(client))
            with command(generator=1):
                return first, await asyncio.gather(step(client), step(client))

    with running() as sidecar:
        first, second = asyncio.run(main(sidecar.upstream))
    assert first == second
    assert first[0] == UUIDS[0]


def test_reads_that_wait_for_an_aiohttp_connection_leave_the_commands_random_values():
    async def main(url):
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1)) as session:

            async def call(caller, host):
                with caller():
                    await (await session.get(url.replace("127.0.0.1", host))).read()
                    return random.random()

            return await asyncio.gather(call(command, "127.0.0.1"), call(read, "127.0.0.1"), call(read, "localhost"))

    with running(slow=True) as sidecar:
        assert asyncio.run(main(sidecar.upstream))[0] == in_command(random.random)


def test_blocking_timeouts_expire_during_a_command():
    with running() as sidecar, command():
        with pytest.raises(openai.APITimeoutError):
            openai.OpenAI(base_url=sidecar.upstream, api_key="unused", timeout=0.02, max_retries=0).models.retrieve(
                "hang"
            )
        with pytest.raises(requests.Timeout):
            requests.get(f"{sidecar.upstream}/hang", timeout=0.02)


@LOOPS
def test_asynchronous_timeouts_expire_during_a_command(run):
    async def main(url):
        async with openai.AsyncOpenAI(base_url=url, api_key="unused", timeout=0.02, max_retries=0) as client:
            with command(), pytest.raises(openai.APITimeoutError):
                await client.models.retrieve("hang")
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(0.02)) as session:
            with command(), pytest.raises(asyncio.TimeoutError):
                await session.get(f"{url}/hang")

    with running() as sidecar:
        run(main(sidecar.upstream))
