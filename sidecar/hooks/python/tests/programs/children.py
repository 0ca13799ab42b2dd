"""Prints the first random number of new child processes as JSON: `children.py START_METHOD`."""

import json
import multiprocessing
import random
import sys
from concurrent.futures import ProcessPoolExecutor


def draw(_item=None):
    return random.random()


def send_draw(results):
    results.put(draw())


def draw_in_new_children():
    results = multiprocessing.SimpleQueue()
    child = multiprocessing.Process(target=send_draw, args=(results,))
    child.start()
    child.join()
    with ProcessPoolExecutor(1) as executor:
        return [results.get(), executor.submit(draw).result()]


def draw_in_pool(pool):
    maps = (pool.map, pool.imap, pool.imap_unordered)
    return [pool.apply_async(func=draw).get(), *(value for method in maps for value in method(draw, [0]))]


def main():
    from support import command, read

    multiprocessing.set_start_method(sys.argv[1])
    seen = {"sequence": [draw() for _ in range(12)], "start-up": draw_in_new_children()}
    requests = {"read": read(), "6": command(generator=6), "5": command(generator=5)}
    with multiprocessing.Pool(1) as pool:
        for name, request in requests.items():
            with request:
                seen[name] = draw_in_new_children() + draw_in_pool(pool)
    print(json.dumps(seen))


if __name__ == "__main__":
    main()
