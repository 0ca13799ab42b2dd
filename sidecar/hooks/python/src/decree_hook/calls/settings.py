"""The settings of an HTTP client that the sidecar applies in its place, from generator 8 on."""

from __future__ import annotations

import _socket

from ..addresses import join_address
from ..routes import Url

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

# In seconds. A longer limit, such as infinity, counts as none.
_MAX_LIMIT = 1e9


def as_text(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)


def socket_seconds(timeout: object) -> float | None:
    """Resolves a socket's timeout. Libraries have their own sentinels for the default."""
    return timeout if timeout is None or isinstance(timeout, (int, float)) else _socket.getdefaulttimeout()


class Limits:
    """A client's time limits in seconds: for each read, and for the whole call."""

    __slots__ = ("read", "total")

    def __init__(self, read: float | None, total: float | None = None) -> None:
        self.read = read
        self.total = total

    def header(self) -> str | None:
        limits = {"head": self.read, "pause": self.read, "total": self.total}
        fields = [
            f"{name}={max(1, round(seconds * 1000))}"
            for name, seconds in limits.items()
            if seconds is not None and 0 < seconds < _MAX_LIMIT
        ]
        return ", ".join(fields) or None


def proxy_authorization(headers: Iterable[tuple[object, object]]) -> str | None:
    return next((as_text(value) for name, value in headers if as_text(name).lower() == "proxy-authorization"), None)


class Proxy:
    """The proxy that a client would use, and the value of its `Proxy-Authorization`."""

    __slots__ = ("_authorization", "_url", "scheme")

    def __init__(self, scheme: str, host: str, port: int | None, authorization: str | None) -> None:
        self._url = Url(scheme, host, port, "")
        self._authorization = authorization
        self.scheme = self._url.scheme

    def header(self, requested: Url) -> str | None:
        # A client may also send a whole URL to its own server.
        if self.scheme != "http" or self._url.origin == requested.origin:
            return None
        return f"http://{self._credentials()}{join_address(self._url.host, self._url.port)}"

    def _credentials(self) -> str:
        from base64 import b64decode
        from urllib.parse import quote

        kind, _, encoded = (self._authorization or "").partition(" ")
        if kind.lower() != "basic":
            return ""
        try:
            user, _, password = b64decode(encoded).partition(b":")
        except ValueError:
            return ""
        return f"{quote(user, safe='')}:{quote(password, safe='')}@"
