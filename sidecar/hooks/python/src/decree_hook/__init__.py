"""Makes the clock and randomness equal in all replicas while the application handles a command.

The hook imports no library itself. It patches each module when the application imports it, and loads
its own code for that module only then, because every Python process in the container pays for start-up.
"""

from __future__ import annotations

TYPE_CHECKING = False  # Importing `typing` would double the time that the hook takes to load.
if TYPE_CHECKING:
    from collections.abc import Callable

# The module to patch, and the functions in this package that patch it.
PATCHES = {
    "time": "clock:patch_time monotonic:patch_time",
    "datetime": "clock:patch_datetime",
    "os": "entropy:patch_os",
    "random": "stdlib_random:patch_random",
    "tempfile": "temporary_names:patch_tempfile",
    "uuid": "uuids:patch_uuid",
    "_sqlite3": "sqlite:patch_sqlite",
    "numpy.random.bit_generator": "numpy_random:patch_seeding",
    "numpy.random": "numpy_random:patch_generators",
    "threading": "threads:patch_threading",
    "concurrent.futures._base": "threads:patch_callbacks ordering:patch_futures",
    "concurrent.futures.thread": "threads:patch_executor",
    "concurrent.futures.process": "children:patch_executor",
    "joblib.externals.loky.process_executor": "children:patch_executor",
    "multiprocessing.pool": "children:patch_pool",
    "multiprocessing.process": "children:patch_process",
    "gevent.greenlet": "threads:patch_greenlets",
    "queue": "queues:patch_queue",
    "asyncio.queues": "queues:patch_asyncio_queues",
    "anyio.streams.memory": "queues:patch_memory_streams",
    "select": "waits:patch_select",
    "subprocess": "waits:patch_subprocess",
    "gevent.hub": "waits:patch_gevent",
    "asyncio.tasks": "async_waits:patch_tasks ordering:patch_tasks tasks:patch_eager_tasks",
    "asyncio.timeouts": "async_waits:patch_timeouts deadlines:patch_timeouts",
    "asyncio.events": "deadlines:patch_timer_handles",
    "asyncio.base_events": (
        "async_waits:patch_event_loop tasks:patch_event_loop results:patch_event_loop deadlines:patch_event_loop"
    ),
    "uvloop": (
        "async_waits:patch_uvloop tasks:patch_uvloop results:patch_uvloop deadlines:patch_uvloop sockets:patch_uvloop "
        "sends:patch_uvloop"
    ),
    "anyio": "async_waits:patch_anyio",
    "anyio._backends._asyncio": "deadlines:patch_cancel_scopes",
    "anyio._core._eventloop": "deadlines:patch_anyio_sleep",
    "anyio.to_thread": "results:patch_anyio_threads",
    "socket": "sockets:patch_socket sends:patch_socket",
    "ssl": "sends:patch_ssl",
    "OpenSSL.SSL": "sends:patch_pyopenssl",
    "asyncio.selector_events": "sends:patch_transports",
    "asyncio.sslproto": "sends:patch_tls_transports",
    "gevent._socketcommon": "sockets:patch_gevent",
    "gevent._socket3": "sends:patch_socket",
    "gevent.ssl": "sends:patch_ssl",
    "psycopg.connection": "drivers.postgres:patch_psycopg",
    "psycopg.connection_async": "drivers.postgres:patch_async_psycopg",
    "psycopg2": "drivers.postgres:patch_psycopg2",
    "MySQLdb.connections": "drivers.mysql:patch_mysqlclient",
    "grpc._channel": "drivers.grpc_channels:patch_channels",
    "grpc.aio._channel": "drivers.grpc_channels:patch_async_channels",
    "pycurl": "drivers.curl:patch_pycurl",
    "curl_cffi": "drivers.curl:patch_curl_cffi",
    "confluent_kafka.cimpl": "drivers.kafka:patch_producer",
    "http.client": "calls.http_client:patch_http_client",
    "urllib.request": "calls.http_client:patch_urllib",
    "urllib3.connectionpool": "calls.urllib3_pools:patch_pools calls.urllib3_future:patch_pools",
    "urllib3._async.connectionpool": "calls.urllib3_future:patch_async_pools",
    "urllib3_future.connectionpool": "calls.urllib3_future:patch_pools",
    "urllib3_future._async.connectionpool": "calls.urllib3_future:patch_async_pools",
    "httpcore": "calls.httpcore_pools:patch_httpcore",
    "httpcore2": "calls.httpcore_pools:patch_httpcore",
    "aiohttp.client": "calls.aiohttp_client:patch_session",
    "aiohttp.client_reqrep": "calls.aiohttp_client:patch_messages",
    "aiohttp.connector": "clients:patch_aiohttp_pool calls.aiohttp_client:patch_connector",
    "openai._base_client": "clients:patch_model_client",
    "anthropic._base_client": "clients:patch_model_client",
    "uuid_utils": "libraries.native_uuids:patch_uuids",
    "fastuuid": "libraries.native_uuids:patch_uuids",
    "pydantic_ai._uuid": "libraries.ordered_uuids:patch_uuids",
    "uuid6": "libraries.ordered_uuids:patch_uuids",
    "bcrypt": "libraries.ciphers:patch_bcrypt",
    "cryptography.fernet": "libraries.ciphers:patch_fernet",
    "Crypto.Signature.DSS": "libraries.signatures:patch_pycryptodome",
    "Cryptodome.Signature.DSS": "libraries.signatures:patch_pycryptodome",
    "ecdsa.keys": "libraries.signatures:patch_ecdsa",
    "pydantic.types": "libraries.pydantic_dates:patch_types",
    "pydantic.plugin._schema_validator": "libraries.pydantic_dates:patch_validators",
    "langgraph.checkpoint.base.id": "libraries.langgraph_ids:patch_checkpoint_ids",
    "http.server": "servers.http_server:patch_http_server",
    "wsgiref.handlers": "servers.http_server:patch_wsgiref",
    "werkzeug.serving": "servers.http_server:patch_werkzeug",
    "gunicorn.util": "servers.wsgi:patch_gunicorn_seed",
    "gunicorn.http.wsgi": "servers.wsgi:patch_gunicorn_environ",
    "gunicorn.workers.sync": "servers.wsgi:patch_gunicorn_worker",
    "gunicorn.workers.gthread": "servers.wsgi:patch_gunicorn_worker",
    "gunicorn.workers.base_async": "servers.wsgi:patch_gunicorn_worker",
    "waitress.server": "servers.wsgi:patch_waitress",
    "waitress.channel": "clock:keep_real_time",
    "uvicorn.config": "servers.asgi:patch_uvicorn",
    "hypercorn.app_wrappers": "servers.asgi:patch_hypercorn",
    "daphne.server": "servers.asgi:patch_daphne",
    "gunicorn.asgi.protocol": "servers.asgi:patch_gunicorn",
    "aiohttp.web_protocol": "servers.aiohttp_server:patch_aiohttp",
}

# Modules that are known to escape the hook, and which of their values do. The manual has the same list.
UNCOVERED = {
    "apsw": "SQL's time and random values",
    "bson": "new ObjectIds",
    "cuid2": "IDs",
    "duckdb": "SQL's time, random values and UUIDs",
    "nacl": "sealed boxes and password hashes",
    "polars": "unseeded samples and shuffles",
    "tensorflow": "random values",
    "torch": "random values",
    "ulid": "monotonic IDs",
    "uuid_extensions": "time-ordered UUIDs",
    "whenever": "readings of the clock",
}


def install(directory: str, report: Callable[[str], None]) -> None:
    """Installs the hook once. `directory` holds the token, and `report` receives the status for the sidecar."""
    from . import context, files, imports

    if context.process.token:
        return
    files.directory = directory
    with open(files.path("token"), "rb") as file:
        token = file.read()
    if len(token) != 64:
        raise ValueError("its token file does not hold 64 digits")

    def fail(module: str, error: Exception) -> None:
        context.process.healthy = False
        report(f"The Python hook could not patch {module}: {error!r}.")

    context.process.token = token
    report("")
    imports.watch(PATCHES, UNCOVERED, fail)
