"""A command is stopped before it writes a file that the copies of `decree dev` share."""

import re
import sqlite3
import subprocess
import sys
import time
from contextlib import closing

import pytest

from support import stage

TIMEOUT = 30
PROGRAM = """
import logging, os, pathlib, sqlite3, tempfile, support
open("start-up", "w").close()
db = sqlite3.connect("shop.db", isolation_level=None)
db.execute("create table orders (item)")
db.execute("insert into orders values (1)")
with support.read():
    open("read", "w").close()
with support.command(target="/chat?key=secret"):
    open("start-up").close()
    pathlib.Path("own/a").write_text("")
    pathlib.Path("link/b").write_text("")
    sqlite3.connect("own/db").execute("create table orders (item)")
    db.execute("select 'insert', replace(item, 1, 2) from orders")
    logging.FileHandler("messages").close()
    %s
"""


def start(tmp_path, statement, is_requested=True):
    (tmp_path / "own").mkdir()
    (tmp_path / "link").symlink_to("own")
    environment = {**stage(tmp_path / "hook"), "DECREE_DATABASE_LIST": str(tmp_path / "own/databases")}
    if is_requested:
        environment["DECREE_WRITABLE"] = f"^{re.escape(str(tmp_path))}/OWN/"
    return subprocess.Popen([sys.executable, "-c", PROGRAM % statement], env=environment, cwd=tmp_path)


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ("pathlib.Path('shared').write_text('')", "shared"),
        ("os.open(b'shared', os.O_RDWR | os.O_CREAT)", "shared"),
        ("os.replace('own/a', 'shared')", "shared"),
        ("tempfile.mkstemp(prefix='shared', dir='.')", "shared"),
        ("db.execute('insert into orders values (1)')", "shop.db"),
        ("sqlite3.connect('shop.db').executescript('select 1; /* all */ DELETE from orders')", "shop.db"),
    ],
)
def test_a_write_outside_the_writable_paths_is_reported_and_never_happens(tmp_path, statement, name):
    refused = tmp_path / "hook/status/refused"
    process = start(tmp_path, statement)
    try:
        deadline = time.monotonic() + TIMEOUT
        while not (refused.exists() and refused.read_text()):
            assert process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.01)
    finally:
        process.kill()
        process.wait()
    assert refused.read_text().startswith(f"POST /chat {tmp_path}/{name}")
    assert not list(tmp_path.glob("shared*"))
    with closing(sqlite3.connect(tmp_path / "shop.db")) as db:
        assert db.execute("select * from orders").fetchall() == [(1,)]


@pytest.mark.parametrize(("statement", "is_requested"), [("pass", True), ("open('shared', 'w')", False)])
def test_other_writes_and_those_outside_decree_dev_are_left_alone(tmp_path, statement, is_requested):
    assert start(tmp_path, statement, is_requested).wait(TIMEOUT) == 0
    assert not (tmp_path / "hook/status/refused").exists()
