"""From generator 8 on, native clients are refused at their Python entry points."""

import asyncio
from contextlib import closing
from types import SimpleNamespace

import psycopg
import psycopg2
import psycopg2.extras
import pytest

from decree_hook.drivers.mysql import patch_mysqlclient
from stores import REFUSED, Postgres, store
from support import command, read, recording

pytestmark = pytest.mark.usefixtures("blocked")
every_driver = pytest.mark.parametrize("driver", [psycopg, psycopg2], ids=["psycopg", "psycopg2"])


@pytest.fixture
def database():
    with store(handler=Postgres) as server:
        server.dsn = f"host=127.0.0.1 port={server.port} sslmode=disable gssencmode=disable"
        yield server


@every_driver
def test_a_new_connection_to_postgres_is_refused(sidecar, database, driver, tmp_path, monkeypatch):
    with recording(sidecar), pytest.raises(driver.OperationalError, match=f"{REFUSED} 127.0.0.1:{database.port},"):
        driver.connect(database.dsn)
    monkeypatch.setenv("PGPORT", str(database.port))
    with recording(sidecar), pytest.raises(driver.OperationalError, match=f"{REFUSED} localhost:{database.port},"):
        driver.connect(host=str(tmp_path))
    with recording(sidecar, f"-localhost:{database.port}"):
        driver.connect(database.dsn).close()


@every_driver
def test_a_kept_connection_to_postgres_refuses_only_statements(sidecar, database, blocked, driver):
    connection = driver.connect(database.dsn)
    with recording(sidecar, position=8):
        connection.autocommit = True
        connection.commit()
        connection.rollback()
    with recording(sidecar), pytest.raises(driver.OperationalError, match=REFUSED):
        connection.cursor().execute("no")
    for caller in (read(), command(generator=7), recording(sidecar, "-localhost:*")):
        with caller:
            connection.cursor().execute("yes")
    with recording(sidecar, position=8):
        connection.close()
    assert (database.received, list(blocked().values())) == ([b"yes"] * 3, [7])


def test_the_other_cursors_of_psycopg2_are_refused(sidecar, database):
    connection = psycopg2.connect(database.dsn, cursor_factory=psycopg2.extras.RealDictCursor)
    with closing(connection), recording(sidecar), pytest.raises(psycopg2.OperationalError, match=REFUSED):
        connection.cursor().execute("no")


def test_asynchronous_psycopg_is_refused(sidecar, database):
    async def main():
        async with await psycopg.AsyncConnection.connect(database.dsn, autocommit=True) as connection:
            for attempt in (connection.execute("no"), psycopg.AsyncConnection.connect(database.dsn)):
                with recording(sidecar), pytest.raises(psycopg.OperationalError, match=REFUSED):
                    await attempt
            await connection.execute("yes")

    asyncio.run(main())
    assert database.received == [b"yes"]


def test_mysqlclient_is_refused(sidecar):
    """It has no wheels for Linux, so this class stands in for its connection."""

    class Connection:
        def __init__(self, *args, **kwargs):
            self.queries = []

        def query(self, text):
            self.queries.append(text)

    patch_mysqlclient(SimpleNamespace(Connection=Connection, OperationalError=RuntimeError, _mysql=None))
    kept = Connection("db.test", port=3307)
    with recording(sidecar):
        with pytest.raises(RuntimeError, match=f"{REFUSED} db.test:3307,"):
            kept.query("no")
        with pytest.raises(RuntimeError, match=f"{REFUSED} localhost:3306,"):
            Connection(unix_socket="/mysql.sock")
    kept.query("yes")
    assert kept.queries == ["yes"]


@pytest.mark.parametrize("resolver", ["", "dns:///", "ipv4:"])
def test_a_grpc_call_is_refused(sidecar, service, resolver):
    grpc = pytest.importorskip("grpc")
    target = f"{resolver}127.0.0.1:{service.port}"

    async def call():
        async with grpc.aio.insecure_channel(target) as channel:
            await channel.unary_unary("/a/b")(b"")

    with grpc.insecure_channel(target) as channel, recording(sidecar):
        for attempt in (lambda: channel.unary_unary("/a/b")(b""), lambda: asyncio.run(call())):
            with pytest.raises(grpc.RpcError, match=f"{REFUSED} 127.0.0.1:{service.port},") as caught:
                attempt()
            assert caught.value.code() == grpc.StatusCode.UNAVAILABLE


def test_pycurl_is_refused(sidecar, service):
    pycurl = pytest.importorskip("pycurl")
    with closing(pycurl.Curl()) as curl:
        curl.setopt(pycurl.URL, service.origin)
        for attempt in (curl.perform, curl.perform_rb, lambda: pycurl.CurlMulti().add_handle(curl)):
            with recording(sidecar), pytest.raises(pycurl.error, match="Decree refused"):
                attempt()
        assert curl.perform_rb() == b"{}"
    assert len(service.calls) == 1


def test_curl_cffi_is_refused(sidecar, service):
    curl_cffi = pytest.importorskip("curl_cffi")

    async def call():
        async with curl_cffi.AsyncSession() as session:
            await session.get(service.origin)

    for attempt in (lambda: curl_cffi.get(service.origin), lambda: asyncio.run(call())):
        with recording(sidecar), pytest.raises(curl_cffi.CurlError, match=REFUSED):
            attempt()
        attempt()
    assert len(service.calls) == 2


def test_a_kafka_producer_is_refused(sidecar):
    kafka = pytest.importorskip("confluent_kafka")
    with store() as broker:
        producer = kafka.Producer({"bootstrap.servers": f"127.0.0.1:{broker.port}", "log_level": 0})
        with recording(sidecar), pytest.raises(kafka.KafkaException, match=REFUSED):
            producer.produce("topic", b"no")
        assert len(producer) == 0
        producer.produce("topic", b"yes")
        assert len(producer) == 1
        producer.purge()
