"""`wait` and `as_completed` do not depend on memory addresses."""

import asyncio
import sys
from concurrent import futures

import pytest

from support import TIMEOUT, command

NUMBERS = list(range(100))


@pytest.fixture(autouse=True)
def _in_command(generator):
    with command():
        yield


async def step(number):
    return number


def results(done):
    return [future.result() for future in done]


@pytest.mark.parametrize("collection", [list, set, iter])
def test_tasks_keep_their_order(collection):
    async def main():
        tasks = [asyncio.create_task(step(number)) for number in NUMBERS]
        done, pending = await asyncio.wait(collection(tasks))
        assert (done, pending) == (set(tasks), set())
        assert results(done) == results(done - pending) == results(done.pop() for _ in NUMBERS) == NUMBERS
        assert [await result for result in asyncio.as_completed(collection(tasks))] == NUMBERS
        if sys.version_info >= (3, 13):
            assert [task async for task in asyncio.as_completed(collection(tasks))] == tasks

    asyncio.run(main())


def test_coroutines_start_in_order():
    async def main():
        return [await result for result in asyncio.as_completed(map(step, NUMBERS))]

    assert asyncio.run(main()) == NUMBERS


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="later versions start at once")
def test_as_completed_needs_no_loop_until_it_is_iterated():
    async def collect(completions):
        return [await result for result in completions]

    assert asyncio.run(collect(asyncio.as_completed(map(step, NUMBERS)))) == NUMBERS


def test_timeouts_and_wrong_arguments_are_still_errors():
    async def main():
        never = asyncio.Future()
        completions = asyncio.as_completed([never, step(1)], timeout=0.01)
        with pytest.raises(asyncio.TimeoutError):
            for result in completions:
                assert await result == 1
        with pytest.raises(TypeError):
            await asyncio.wait(never)
        with pytest.raises(ValueError):
            await asyncio.wait([])

    asyncio.run(main())


def test_finished_jobs_keep_their_order():
    with futures.ThreadPoolExecutor(3) as pool:
        jobs = {pool.submit(int, number) for number in NUMBERS}
        assert results(futures.wait(jobs, TIMEOUT).done) == results(futures.as_completed(jobs)) == NUMBERS
