"""One function for each covered client. It posts to each URL through one pool, and returns the last response's URL."""

import asyncio
import urllib.parse
import urllib.request
from functools import partial

import aiohttp
import httpx
import httpx2
import pytest
import requests
import urllib3
import uvloop

from support import TIMEOUT, read

BODY = b"question"


def each(urls, post):
    """A URL in a tuple is requested by a read."""
    for url in urls:
        if isinstance(url, tuple):
            with read():
                result = post(*url)
        else:
            result = post(url)
    return str(result)


async def each_async(urls, post):
    for url in urls:
        if isinstance(url, tuple):
            with read():
                result = await post(*url)
        else:
            result = await post(url)
    return str(result)


def with_urllib(*urls, headers=(), timeout=TIMEOUT):
    opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())

    def post(url):
        with opener.open(urllib.request.Request(url, BODY, dict(headers)), timeout=timeout) as response:
            response.read()
            return response.url

    return each(urls, post)


def with_urllib3(*urls, headers=(), timeout=TIMEOUT):
    proxy = urllib.request.getproxies().get("http")
    with (
        urllib3.ProxyManager(proxy, proxy_headers={"Proxy-Authorization": "x"})
        if proxy
        else urllib3.PoolManager() as pool
    ):

        def post(url):
            response = pool.request("POST", url, body=BODY, headers=dict(headers), timeout=timeout, retries=1)
            return urllib.parse.urljoin(url, response.geturl())

        return each(urls, post)


def with_requests(*urls, headers=(), timeout=TIMEOUT):
    with requests.Session() as session:
        return each(urls, lambda url: session.post(url, BODY, headers=dict(headers), timeout=timeout).url)


def with_httpx(library, *urls, headers=(), timeout=TIMEOUT):
    with library.Client(headers=dict(headers), timeout=timeout, follow_redirects=True, verify=False) as client:
        return each(urls, lambda url: client.post(url, content=BODY).url)


def with_async_httpx(library, *urls, headers=(), timeout=TIMEOUT):
    async def main():
        options = {"timeout": timeout, "follow_redirects": True, "verify": False}
        async with library.AsyncClient(headers=dict(headers), **options) as client:

            async def post(url):
                return (await client.post(url, content=BODY)).url

            return await each_async(urls, post)

    return asyncio.run(main())


def with_aiohttp(run, *urls, headers=(), timeout=TIMEOUT):
    async def main():
        limits = aiohttp.ClientTimeout(timeout, connect=timeout, sock_read=timeout)
        async with aiohttp.ClientSession(timeout=limits, trust_env=True) as session:

            async def post(url):
                async with session.post(url, data=BODY, headers=dict(headers)) as response:
                    await response.read()
                    assert response.request_info.url == response.url
                    return response.url

            return await each_async(urls, post)

    return run(main())


CLIENTS = {
    "urllib": with_urllib,
    "urllib3": with_urllib3,
    "requests": with_requests,
    "httpx": partial(with_httpx, httpx),
    "httpx2": partial(with_httpx, httpx2),
    "async httpx": partial(with_async_httpx, httpx),
    "async httpx2": partial(with_async_httpx, httpx2),
    "aiohttp": partial(with_aiohttp, asyncio.run),
    "aiohttp on uvloop": partial(with_aiohttp, uvloop.run),
}
every_client = pytest.mark.parametrize("post", CLIENTS.values(), ids=CLIENTS)
