"""Prints what the jobs of generator 7 draw, as JSON: `seeded_children.py START_METHOD WORKERS`."""

import json
import multiprocessing
import os
import random
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing.pool import ThreadPool

ITEMS = 9
has_cache = False


def fill_cache():
    """Draws only in a worker's first job."""
    global has_cache
    if not has_cache:
        has_cache = True
        random.random()


def draw(*_items):
    fill_cache()
    return random.random()


def send_draw(results):
    results.put(draw())


def draw_in_child():
    results = multiprocessing.SimpleQueue()
    child = multiprocessing.Process(target=send_draw, args=(results,))
    child.start()
    child.join()
    return results.get()


def draw_with_numpy():
    import numpy as np

    return [np.random.random(), np.random.default_rng().random()]


def draw_with_own_seed():
    return random.Random(1).random()


def rewind():
    state = random.getstate()
    first = draw()
    random.setstate(state)
    return first == draw()


def observe_secret_and_clock():
    return [os.urandom(16).hex(), time.time()]


def draw_everywhere(executor, pool):
    return [
        executor.submit(draw).result(),
        *executor.map(draw, range(ITEMS)),
        pool.apply(draw),
        *pool.map(draw, range(ITEMS)),
        *pool.starmap(draw, [(0, 1)] * ITEMS),
        *pool.imap(func=draw, iterable=range(ITEMS), chunksize=2),
        *sorted(pool.imap_unordered(draw, range(ITEMS))),
    ]


def main():
    from support import command, read

    multiprocessing.set_start_method(sys.argv[1])
    workers = int(sys.argv[2])
    seen = {}
    # Like many applications, this one starts its workers while a module is imported.
    from pool_at_import import pool

    with pool, ProcessPoolExecutor(workers) as executor:
        with command(generator=7):
            seen["first"] = draw_everywhere(executor, pool)
            seen["first"] += [draw_in_child(), executor.submit(draw_in_child).result(), *pool.apply(draw_with_numpy)]
            seen["arguments"] = [pool.starmap(pow, [(2, 3)]), pool.map(len, [(2, 3)]), list(pool.imap(abs, [-1]))]
            seen["own seed"] = pool.apply(draw_with_own_seed)
            seen["rewinds"] = pool.apply(rewind)
            seen["secret"], seen["clock"] = pool.apply(observe_secret_and_clock)
            with ThreadPool(1) as threads:
                seen["thread"] = threads.apply(lambda: sys.modules["decree_hook.context"].process.job_entropy)
        with read():
            seen["read"] = draw_everywhere(executor, pool)
        with command(generator=7, entropy="ab" * 32):
            seen["second"] = draw_everywhere(executor, pool)
    print(json.dumps(seen))


if __name__ == "__main__":
    main()
