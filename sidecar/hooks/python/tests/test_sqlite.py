import sqlite3
from contextlib import closing

import pytest

from decree_hook import sqlite
from support import command, in_command, read


@pytest.fixture(params=["as installed", "overridden date functions"])
def db(request):
    with closing(sqlite3.connect(":memory:")) as connection:
        if request.param != "as installed":
            sqlite._DateFunctions(sqlite3.Connection).install(connection.create_function)
        yield connection


def value(db, expression):
    return db.execute(f"SELECT {expression}").fetchone()[0]


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("CURRENT_TIMESTAMP", "2023-11-14 22:13:20"),
        ("CURRENT_DATE", "2023-11-14"),
        ("CURRENT_TIME", "22:13:20"),
        ("datetime()", "2023-11-14 22:13:20"),
        ("date('NOW', '+1 day')", "2023-11-15"),
        ("strftime('%s %f', 'now')", "1700000000 20.123"),
        ("strftime('%Y')", "2023"),
        ("julianday('now') = julianday('2023-11-14 22:13:20.123')", 1),
        ("date('2001-02-03', 'start of month')", "2001-02-01"),
        ("date(NULL)", None),
    ],
)
def test_now_is_the_log_time(db, expression, expected):
    assert in_command(lambda: value(db, expression)) == expected


def test_a_cached_statement_gets_the_real_time_in_a_read(db):
    assert in_command(lambda: value(db, "date('now')")) == "2023-11-14"
    with read():
        assert value(db, "date('now')") > "2024"


def test_defaults_indexes_and_generated_columns_work(db):
    db.executescript("""
        CREATE TABLE events (id DEFAULT (hex(randomblob(8))), at DEFAULT CURRENT_TIMESTAMP, day AS (date(at)) STORED);
        CREATE INDEX by_year ON events (strftime('%Y', at));
    """)
    for _ in range(2):
        in_command(lambda: db.execute("INSERT INTO events DEFAULT VALUES"))
    first, second = db.execute("SELECT * FROM events INDEXED BY by_year WHERE strftime('%Y', at) = '2023'")
    assert first == second
    assert first[1:] == ("2023-11-14 22:13:20", "2023-11-14")
    assert value(db, "* FROM pragma_integrity_check") == "ok"


def test_random_functions_differ_between_rows_and_between_reads(db):
    with command():
        assert value(db, "count(DISTINCT random()) FROM (VALUES (1), (2), (3))") == 3
    with read():
        assert value(db, "randomblob(16)") != value(db, "randomblob(16)")


@pytest.mark.parametrize("size", ["0", "-1", "NULL", "'3'", "2.9", "'text'"])
def test_randomblob_has_its_usual_length(db, size):
    with closing(sqlite3.Connection(":memory:")) as plain:
        assert value(db, f"length(randomblob({size}))") == value(plain, f"length(randomblob({size}))")


def test_each_opened_file_is_listed_once_for_decree_dev(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DECREE_DATABASE_LIST", str(tmp_path / "list"))
    for name in ("a.db", tmp_path / "a.db", "", ":memory:", "file:c?mode=memory", "file:b%20.db?cache=private"):
        sqlite3.connect(database=name, uri=True).close()
    assert (tmp_path / "list").read_text() == f"{tmp_path}/a.db\0{tmp_path}/b .db\0"
