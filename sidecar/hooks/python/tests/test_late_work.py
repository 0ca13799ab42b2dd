"""From generator 8 on, work keeps its command's mark after the grace period, until it serves another request."""

import asyncio
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
import urllib3

from decree_hook.context import GRACE_PERIOD
from support import LOG_TIME, TIMEOUT, command, read, recording

pytestmark = pytest.mark.usefixtures("blocked")


@pytest.fixture
def call(sidecar):
    return lambda: urllib3.request("GET", sidecar.upstream)


@pytest.mark.parametrize(("generator", "mark"), [(7, "none"), (8, "7")])
def test_a_late_thread_and_its_own_work_have_real_values(sidecar, call, pass_time, generator, mark):
    is_late, times = threading.Event(), []

    def observe():
        call()
        times.append(time.time())

    async def in_task():
        asyncio.get_running_loop().call_later(0, observe)
        await asyncio.create_task(asyncio.to_thread(observe))

    def work():
        is_late.wait(TIMEOUT)
        observe()
        child = threading.Timer(0, observe)
        child.start()
        child.join()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(observe)
        asyncio.run(in_task())

    thread = threading.Thread(target=work)
    with command(generator=generator, routes=sidecar.routes()):
        thread.start()
    pass_time(GRACE_PERIOD + 1)
    is_late.set()
    thread.join(TIMEOUT)
    assert sidecar.marks() == [mark] * 5
    assert min(times) > LOG_TIME + 1_000_000


def test_a_late_call_is_still_routed(sidecar, service, pass_time):
    async def late():
        urllib3.request("POST", service.origin)

    async def main():
        with recording(sidecar):
            task = asyncio.create_task(late())
        pass_time(GRACE_PERIOD + 1)
        await task

    asyncio.run(main())
    assert (sidecar.marks(), service.calls) == (["7"], [])


def test_a_thread_takes_the_mark_of_each_item(sidecar, call, pass_time):
    items = queue.Queue()

    def work():
        while items.get():
            call()
            items.task_done()

    def submit():
        items.put(True)
        items.join()

    with recording(sidecar):
        threading.Thread(target=work, daemon=True).start()
        submit()
    pass_time(GRACE_PERIOD + 1)
    for caller in (read(), recording(sidecar, position=8)):
        with caller:
            submit()
    submit()
    items.put(False)
    assert sidecar.marks() == ["7", "none", "8", "none"]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_task_that_a_command_has_started_serves_others_without_its_mark(sidecar, call, pass_time, is_late):
    async def main():
        sender, receiver = anyio.create_memory_object_stream()

        async def work():
            with receiver:
                async for done in receiver:
                    call()
                    done.set()

        async def submit():
            done = asyncio.Event()
            await sender.send(done)
            await done.wait()

        with recording(sidecar):
            worker = asyncio.create_task(work())
            await submit()
            if not is_late:
                with read():
                    await submit()
        if is_late:
            pass_time(GRACE_PERIOD + 1)
            await submit()
        with recording(sidecar, position=8):
            await submit()
        sender.close()
        await worker

    asyncio.run(main())
    assert sidecar.marks() == ["7", "none", "8"]
