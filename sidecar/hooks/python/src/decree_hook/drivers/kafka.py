"""Covers the producer of confluent-kafka, whose own threads send what it has queued."""

from __future__ import annotations

from .. import refusals
from . import guard, url_address

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_PORT = 9092


def patch_producer(module: Any) -> None:
    base = module.Producer

    # The constructor of an extension type cannot be replaced.
    class Producer(base):  # type: ignore[misc, valid-type]
        __module__, __qualname__, __doc__ = base.__module__, base.__qualname__, base.__doc__
        _decree_servers = ""

        def __init__(self, *args: Any, **kwargs: Any) -> None:
            super().__init__(*args, **kwargs)
            settings = {**(args[0] if args else {}), **kwargs}
            self._decree_servers = str(settings.get("bootstrap.servers") or settings.get("metadata.broker.list") or "")

    def error(message: str) -> Any:
        return module.KafkaException(module.KafkaError(module.KafkaError._TRANSPORT, message))

    def check(producer: Producer) -> None:
        for server in producer._decree_servers.split(","):
            if address := url_address(server.strip().rpartition("://")[2], {"": _PORT}):
                refusals.check(*address, error)

    guard(Producer, ("produce", "produce_batch"), check)
    module.Producer = Producer
