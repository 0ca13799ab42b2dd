"""An MCP server that keeps notes in the SQLite file that its argument names."""

import os
import sqlite3
import sys
import uuid
from typing import Annotated

import uvicorn
from mcp.server.mcpserver import Elicit, MCPServer, RequestStateSecurity, Resolve
from pydantic import BaseModel

database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS notes (id TEXT PRIMARY KEY, text TEXT)")

security = RequestStateSecurity(keys=[os.environ["STATE_KEY"]])
server = MCPServer("notes", request_state_security=security, log_level="WARNING")


class Confirmation(BaseModel):
    confirmed: bool


async def confirm(text: str) -> Elicit[Confirmation]:
    return Elicit(f"Delete the note {text!r}?", Confirmation)


@server.tool()
async def add(text: str) -> str:
    """Add a note, and return its ID."""
    note_id = str(uuid.uuid4())
    database.execute("INSERT INTO notes VALUES (?, ?)", (note_id, text))
    return note_id


@server.tool()
async def delete(text: str, answer: Annotated[Confirmation, Resolve(confirm)]) -> str:
    """Delete a note, if the user confirms."""
    if not answer.confirmed:
        return "kept"
    deleted = database.execute("DELETE FROM notes WHERE text = ?", (text,)).rowcount
    return f"deleted {deleted}"


@server.resource("notes://all")
async def notes() -> dict[str, str]:
    return dict(database.execute("SELECT id, text FROM notes ORDER BY rowid"))


app = server.streamable_http_app(stateless_http=True, json_response=True)
uvicorn.run(app, port=int(os.environ.get("PORT", "8000")), log_level="warning")
