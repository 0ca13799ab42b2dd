"""Lists the code that keeps the system's monotonic clock, because it times something outside the command.

The list is part of the stored format, from generator 5 on.
"""

from __future__ import annotations

from .tracers import TRACERS

_PACKAGES = frozenset((
    "decree_hook",
    # The standard library, except for `sched`, which takes its deadlines from the application.
    "asyncio", "concurrent", "imaplib", "multiprocessing", "profile", "queue", "selectors", "socket", "socketserver",
    "ssl", "subprocess", "telnetlib", "threading", "timeit", "trace",
    # Event loops, locks, timeouts and retries.
    "aiolimiter", "anyio", "async_timeout", "eventlet", "fasteners", "filelock", "gevent", "nest_asyncio",
    "nest_asyncio2", "portalocker", "tenacity", "tornado", "trio", "twisted", "uvloop",
    # Servers.
    "aiohttp", "asgiref", "daphne", "gunicorn", "hypercorn", "uvicorn", "waitress", "websockets",
    # Network clients.
    "aiohappyeyeballs", "anthropic", "botocore", "dns", "grpc", "httpcore", "httpcore2", "httpx", "httpx2", "openai",
    "paramiko", "requests", "urllib3", "websocket", "zmq",
    # Drivers and connection pools.
    "aiokafka", "aiomysql", "amqp", "asyncpg", "elastic_transport", "kafka", "kombu", "nats", "paho", "pika", "psycopg",
    "psycopg_pool", "pymongo", "redis", "sqlalchemy", "valkey",
    # Metrics and process monitors.
    "datadog", "prometheus_client", "prometheus_fastapi_instrumentator", "psutil", "statsd",
))  # fmt: skip
_PREFIXES = (*TRACERS, "fastapi.telemetry.", "langchain_core.rate_limiters.", "langgraph.pregel.")


def is_infrastructure(module: str) -> bool:
    return module.partition(".")[0] in _PACKAGES or f"{module}.".startswith(_PREFIXES)
