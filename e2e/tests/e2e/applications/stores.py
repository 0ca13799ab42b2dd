"""Keeps notes on a volume, in the store that the first argument names. A POST adds its path, and a GET counts them."""

import os
import sqlite3
import sys
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from pathlib import Path

Store = tuple[Callable[[str], object], Callable[[], int]]


def sqlite(*at_start: str) -> Store:
    database = sqlite3.connect("app.db", isolation_level=None, check_same_thread=False)
    for statement in at_start:
        database.execute(statement)
    return (
        lambda note: database.execute("insert into notes (body) values (?)", [note]),
        lambda: len(database.execute("select * from notes").fetchall()),
    )


def files() -> Store:
    """Each note deletes the files that were written before the year 2001."""

    def add(note: str) -> None:
        for file in Path().glob("*.note"):
            if file.stat().st_mtime < 1e9:
                file.unlink()
        Path(f"{note}.note").write_text(note)

    return add, lambda: len(list(Path().glob("*.note")))


def chroma() -> Store:
    chromadb = import_module("chromadb")
    client = chromadb.PersistentClient(".", chromadb.Settings(anonymized_telemetry=False))
    notes = client.get_or_create_collection("notes", embedding_function=None)
    return lambda note: notes.add(ids=[note], embeddings=[[len(note), 1.0]]), notes.count


def lance() -> Store:
    pyarrow = import_module("pyarrow")
    schema = pyarrow.schema([("body", pyarrow.string())])
    notes = import_module("lancedb").connect(".").create_table("notes", schema=schema, exist_ok=True)
    return lambda note: notes.add([{"body": note}]), notes.count_rows


def faiss() -> Store:
    """The graph's levels are random, and each process has its own seed."""
    library = import_module("faiss")
    numpy = import_module("numpy")
    index = library.read_index("index") if Path("index").exists() else library.IndexHNSWFlat(1, 4)
    index.hnsw.rng = library.RandomGenerator(os.getpid())

    def add(_: str) -> None:
        index.add(numpy.arange(100, dtype="float32").reshape(100, 1))
        library.write_index(index, "index")

    return add, lambda: index.ntotal // 100


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        with lock:
            add_note(self.path[1:])
        self.respond(0)

    def do_GET(self) -> None:
        with lock:
            self.respond(count_notes())

    def respond(self, number: int) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(str(number))))
        self.end_headers()
        self.wfile.write(str(number).encode())


os.chdir(os.environ["DECREE_DIR"])
lock = threading.Lock()
add_note, count_notes = globals()[sys.argv[1]](*sys.argv[2:])
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
