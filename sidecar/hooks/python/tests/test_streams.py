"""From generator 7 on, each read of a stream returns one unit, and has its own place in the order of results."""

import asyncio
import http.client
import threading
import time
import urllib.request
import uuid
from contextlib import aclosing, suppress
from functools import partial

import aiohttp
import httpx
import httpx2
import openai
import pytest
import requests
import uvloop

from decree_hook import results, sequencer
from decree_hook.calls import httpcore_pools
from decree_hook.calls.streams import Units
from sidecar import BREAK, EVENTS
from support import TIMEOUT, command, recording

MODEL = "https://model.test/v1"
UNITS = [b"data: 1\n\n", b"event: a\r\ndata: 2\r\n\r\n", b"data: 3\n\n", b"rest"]
ERRORS = (
    http.client.IncompleteRead,
    requests.exceptions.ChunkedEncodingError,
    httpx.RemoteProtocolError,
    httpx2.RemoteProtocolError,
    aiohttp.ClientPayloadError,
)


def at_once(units):
    return [b"".join(units)]


def slowly(units):
    data = b"".join(units)
    return [step for start in range(0, len(data), 4) for step in (partial(time.sleep, 0.001), data[start : start + 4])]


def routed(sidecar):
    return command(generator=7, routes=sidecar.routes(llm=MODEL))


@pytest.fixture(autouse=True)
def _no_result_overtakes_another(monkeypatch, capsys):
    monkeypatch.setattr(sequencer, "JOB_HOLD_LIMIT", 3600)
    yield
    assert "got a later result" not in capsys.readouterr().err
    assert not httpcore_pools._receivers


@pytest.mark.parametrize(
    ("kind", "units"),
    [
        ("events", [b"\n\n", b"\na\r\r\n\r\n", b"b\n\rc\n\n", b"\n"]),
        ("lines", [b"a\r\n", b"\n", b"b\rc\n", b"d"]),
        ("frames", [b"\0\0\0\x11" + b"\n" * 13, bytes(16), b"\0\0\1\0" + bytes(252), b"\xff" * 20]),
    ],
)
def test_units_do_not_depend_on_the_pieces(kind, units):
    data = b"".join(units)
    for size in range(1, len(data) + 1):
        pieces = (data[start : start + size] for start in range(0, len(data), size))
        assert list(iter(partial(Units(kind).read, pieces), b"")) == units


def read_with_urllib(url):
    with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
        yield from iter(response.read1, b"")


def read_with_requests(url):
    with requests.get(url, stream=True, timeout=TIMEOUT) as response:
        yield from response.iter_content(None)


def read_with_httpx(library, url):
    with library.stream("GET", url, timeout=TIMEOUT, verify=False) as response:
        yield from response.iter_bytes()


BLOCKING = {
    "urllib": read_with_urllib,
    "requests": read_with_requests,
    "httpx": partial(read_with_httpx, httpx),
    "httpx2": partial(read_with_httpx, httpx2),
}
blocking_clients = pytest.mark.parametrize("read", BLOCKING.values(), ids=BLOCKING)


@blocking_clients
@pytest.mark.parametrize("send", [at_once, slowly])
def test_a_blocking_read_returns_one_unit_and_an_error_comes_last(sidecar, read, send):
    lines = [b"{}\n", b"x" * 100_000 + b"\n"]
    sidecar.streams = {"whole": send(UNITS), "broken": [*send(UNITS), BREAK], "lines": at_once(lines)}
    seen = []
    with routed(sidecar):
        assert list(read(f"{MODEL}/whole")) == UNITS
        assert list(read(f"{sidecar.upstream}/lines")) == lines
        with pytest.raises(ERRORS):
            seen.extend(read(f"{MODEL}/broken"))
    assert seen == UNITS


@blocking_clients
def test_a_blocking_read_does_not_wait_for_the_next_unit(sidecar, read):
    has_read = threading.Event()
    sidecar.streams["chat"] = [UNITS[0], partial(has_read.wait, 2 * TIMEOUT), UNITS[1]]
    with routed(sidecar):
        units = read(f"{MODEL}/chat")
        assert next(units) == UNITS[0]
        has_read.set()
        assert list(units) == [UNITS[1]]


def test_iterating_over_the_lines_of_a_broken_stream_raises_its_error(sidecar):
    sidecar.streams["chat"] = [UNITS[0], BREAK]
    seen = []
    with routed(sidecar), urllib.request.urlopen(f"{MODEL}/chat") as response, pytest.raises(ERRORS):
        seen.extend(response)
    assert seen == [b"data: 1\n", b"\n"]


class Httpx:
    def __init__(self, library, limit=100):
        self.session = library.AsyncClient(limits=library.Limits(max_connections=limit), timeout=TIMEOUT, verify=False)

    async def read(self, name):
        async with self.session.stream("GET", f"{MODEL}/{name}") as response:
            async for unit in response.aiter_bytes():
                yield unit


class Aiohttp:
    def __init__(self, limit=100):
        self.session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=limit))

    async def read(self, name):
        async with self.session.get(f"{MODEL}/{name}") as response:
            async for unit in response.content.iter_any():
                yield unit


ASYNCHRONOUS = {
    "httpx": (partial(Httpx, httpx), asyncio.run),
    "httpx2 on uvloop": (partial(Httpx, httpx2), uvloop.run),
    "aiohttp": (Aiohttp, asyncio.run),
    "aiohttp on uvloop": (Aiohttp, uvloop.run),
}


@pytest.fixture(params=ASYNCHRONOUS)
def run(request, sidecar):
    """Runs `handler(client)` in a command."""
    create, run_loop = ASYNCHRONOUS[request.param]

    async def main(handler, options):
        client = create(**options)
        async with client.session:
            with routed(sidecar):
                return await handler(client)

    return lambda handler, **options: run_loop(asyncio.wait_for(main(handler, options), TIMEOUT))


async def two_streams(client):
    steps = []

    async def follow(name):
        try:
            async for unit in client.read(name):
                steps.append((name, unit))
            steps.append((name, "end"))
        except ERRORS:
            steps.append((name, "error"))

    await asyncio.gather(follow("a"), follow("b"))
    return steps


@pytest.mark.parametrize(("first", "second"), [(at_once, slowly), (slowly, at_once), (list, list)])
def test_parallel_streams_take_turns_until_the_end_or_the_error(sidecar, run, first, second):
    sidecar.streams = {"a": first(UNITS), "b": [*second(UNITS[:2]), BREAK]}
    expected = zip("abababaa", [UNITS[0], UNITS[0], UNITS[1], UNITS[1], UNITS[2], "error", UNITS[3], "end"])
    assert run(two_streams) == list(expected)


@pytest.mark.usefixtures("blocked")
def test_from_generator_8_a_quiet_stream_holds_back_no_other_result(sidecar, run):
    has_result = threading.Event()
    sidecar.streams = {"quiet": [UNITS[0], partial(has_result.wait, 2 * TIMEOUT), UNITS[1]], "a": UNITS}

    async def handler(client):
        with recording(sidecar):
            quiet = client.read("quiet")
            assert await quiet.__anext__() == UNITS[0]
            waiting = asyncio.ensure_future(quiet.__anext__())
            await asyncio.sleep(0)
            assert [unit async for unit in client.read("a")] == UNITS
            has_result.set()
            return [await waiting, *[unit async for unit in quiet]]

    assert run(handler) == [UNITS[1]]


def test_a_stream_returns_its_connection_while_its_reads_wait_for_a_call_that_needs_it(sidecar, run):
    units = [b"x" * 400_000 + b"\n\n"] * 3
    sidecar.streams = {"a": [*units, BREAK], "b": units}
    expected = zip("abababab", [*(unit for unit in units for _ in "ab"), "error", "end"])
    assert run(two_streams, limit=1) == list(expected)


@pytest.mark.parametrize(("send", "job_seconds"), [(at_once, 0.005), (slowly, 0)])
def test_jobs_between_tokens_have_a_fixed_place_among_the_reads(sidecar, run, send, job_seconds):
    sidecar.streams = {"a": send(UNITS[:2]), "b": send(UNITS)}
    steps = []

    async def save_each(client):
        async for _ in client.read("a"):
            steps.append("a")
            await asyncio.to_thread(time.sleep, job_seconds)
            steps.append("job")

    async def follow(client):
        async for _ in client.read("b"):
            steps.append("b")

    run(lambda client: asyncio.gather(save_each(client), follow(client)))
    assert steps == ["a", "b", "job", "b", "a", "b", "job", "b"]


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_reader_that_stops_early_holds_neither_results_nor_the_connection(sidecar, run, has_ended):
    rest = [] if has_ended else [partial(sidecar.stopping.wait, 2 * TIMEOUT)]
    sidecar.streams = {"a": [*UNITS[:2], *rest], "b": UNITS}

    async def handler(client):
        async with aclosing(client.read("a")) as units:
            first = await units.__anext__()
        return first, await asyncio.to_thread(int, "5"), [unit async for unit in client.read("b")]

    assert run(handler, limit=1) == (UNITS[0], 5, UNITS)


def test_aiohttps_ways_of_reading_share_the_units_and_a_cancelled_read_loses_none(sidecar):
    sidecar.streams["chat"] = at_once(UNITS)
    release = threading.Event()

    async def main():
        with routed(sidecar):
            async with aiohttp.ClientSession() as session, session.get(f"{MODEL}/chat") as response:
                content = response.content
                job = asyncio.get_running_loop().run_in_executor(None, release.wait, TIMEOUT)
                held = asyncio.ensure_future(content.readany())
                while not results.current_sequencer()._held:
                    await asyncio.sleep(0.001)
                held.cancel()
                release.set()
                with suppress(asyncio.CancelledError):
                    await held
                await job
                reads = [await content.readchunk(), await content.readline(), await content.read(100)]
                return *reads, content.at_eof(), await response.read(), content.at_eof()

    expected = ((UNITS[0], True), b"event: a\r\n", b"data: 2\r\n\r\n", False, b"data: 3\n\nrest", True)
    assert asyncio.run(main()) == expected


def test_a_job_that_reads_a_stream_gets_as_much_time_as_a_call(sidecar):
    sidecar.streams["chat"] = UNITS

    def next_unit(units):
        return next(units), results._running[threading.get_ident()].ticket.calls_upstream

    async def main():
        with routed(sidecar):
            units = read_with_httpx(httpx, f"{MODEL}/chat")
            return [await asyncio.to_thread(next_unit, units) for _ in UNITS]

    assert asyncio.run(main()) == [(unit, True) for unit in UNITS]


def test_parallel_openai_streams_give_equal_values_at_any_speed(sidecar):
    async def main():
        steps = []

        async def ask(name):
            async for chunk in await client.chat.completions.create(model=name, messages=[], stream=True):
                steps.append((name + chunk.choices[0].delta.content, uuid.uuid4(), time.time()))

        async with openai.AsyncOpenAI(base_url=MODEL, api_key="key") as client:
            with routed(sidecar):
                await asyncio.gather(ask("1"), ask("2"))
        return steps

    outcomes = []
    for send in (slowly, at_once):
        sidecar.streams["completions"] = send([EVENTS])
        outcomes.append(asyncio.run(main()))
    assert outcomes[0] == outcomes[1]
    assert [step[0] for step in outcomes[0]] == ["1a", "2a", "1b", "2b", "1c", "2c"]
