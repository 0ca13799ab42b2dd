"""Calls a tool of mcp_server.py, and confirms whatever it asks."""

import argparse
import asyncio

from mcp import Client
from mcp_types import ElicitRequestParams, ElicitResult, TextContent


async def confirm(context: object, params: ElicitRequestParams) -> ElicitResult:
    print(params.message, "Yes.")
    return ElicitResult(action="accept", content={"confirmed": True})


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("tool", choices=["add", "delete"])
    parser.add_argument("text")
    parser.add_argument("--mode", choices=["auto", "legacy"], default="auto", help="legacy asks for a session")
    arguments = parser.parse_args()
    async with Client(
        arguments.url, mode=arguments.mode, elicitation_callback=confirm, read_timeout_seconds=60
    ) as client:
        result = await client.call_tool(arguments.tool, {"text": arguments.text})
    print(*(part.text for part in result.content if isinstance(part, TextContent)))
    raise SystemExit(result.is_error)


asyncio.run(main())
