"""Finds the upstream for a URL, in the routes that the sidecar sends with a command.

`crds/wire/src/hook.rs` specifies the header.
"""

from __future__ import annotations

import re

_DEFAULT_PORTS = {"http": 80, "https": 443, "ws": 80, "wss": 443}
UPSTREAMS_PATH = "/v1/upstreams/"

_URL = re.compile(
    r"(?P<scheme>https?)://(?:[^/?#]*@)?(?P<host>\[[^/\]]+\]|[^:/?#]+)(?::(?P<port>[0-9]{0,5}))?(?P<target>[/?].*)?",
    re.IGNORECASE,
)


class Url:
    """The destination of a request. `target` is its raw path and query."""

    __slots__ = ("host", "port", "scheme", "target")

    def __init__(self, scheme: str, host: str, port: int | None, target: str) -> None:
        self.scheme = scheme.lower()
        self.host = _ascii(host).lower().strip("[]")
        self.port = port or _DEFAULT_PORTS.get(self.scheme, 0)
        self.target = target

    @classmethod
    def parse(cls, text: str) -> Url | None:
        match = _URL.fullmatch(text)
        if match is None:
            return None
        return cls(match["scheme"], match["host"], int(match["port"] or 0), match["target"] or "")

    @property
    def authority(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == _DEFAULT_PORTS.get(self.scheme) else f"{host}:{self.port}"

    @property
    def origin(self) -> str:
        return f"{self.scheme}://{self.authority}"


def _ascii(host: str) -> str:
    try:
        return host if host.isascii() else host.encode("idna").decode()
    except UnicodeError:
        return host  # The client reports it.


class Routes:
    """The URL prefixes of a command's upstreams, and the address of the sidecar that serves them."""

    def __init__(self, sidecar: Url, prefixes: list[tuple[str, Url]]) -> None:
        self._sidecar = sidecar
        self._prefixes = sorted(prefixes, key=lambda entry: -len(entry[1].target))

    @classmethod
    def parse(cls, header: str) -> Routes | None:
        """Returns None if the header is malformed."""
        address, *entries = header.split(" ")
        sidecar = Url.parse(f"http://{address}")
        prefixes = []
        for entry in entries:
            name, _, text = entry.partition("=")
            prefix = Url.parse(text)
            if prefix is None:
                return None
            prefixes.append((name, prefix))
        return None if sidecar is None else cls(sidecar, prefixes)

    def resolve(self, url: Url) -> Url | None:
        """Returns the sidecar's URL for `url`, or None if no prefix matches."""
        for name, prefix in self._prefixes:
            if prefix.origin == url.origin and url.target.startswith(prefix.target):
                rest = url.target[len(prefix.target) :]
                if rest[:1] in ("", "/", "?"):
                    return Url("http", self._sidecar.host, self._sidecar.port, f"{UPSTREAMS_PATH}{name}{rest}")
        return None
