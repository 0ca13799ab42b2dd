"""Finds the upstream for a URL, in the routes that the sidecar sends with a command.

`crds/wire/src/hook.rs` specifies the header.
"""

from __future__ import annotations

import re
from functools import lru_cache

from .addresses import canonical_host, join_address

_DEFAULT_PORTS = {"http": 80, "https": 443, "ws": 80, "wss": 443}
UPSTREAMS_PATH = "/v1/upstreams/"
# The upstream for every URL that is under no prefix.
_DEFAULT_UPSTREAM = "_"

_RULE = re.compile(r"(?P<sign>[-+])(?P<host>[^=]+):(?P<port>[0-9]{1,5}|\*)")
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
        address = join_address(self.host, self.port)
        return address.rpartition(":")[0] if self.port == _DEFAULT_PORTS.get(self.scheme) else address

    @property
    def origin(self) -> str:
        return f"{self.scheme}://{self.authority}"


def _ascii(host: str) -> str:
    try:
        return host if host.isascii() else host.encode("idna").decode()
    except UnicodeError:
        return host  # The client reports it.


class _Rule:
    """Says whether an address stays direct. Without a port, it applies to all of them."""

    __slots__ = ("host", "is_direct", "port")

    def __init__(self, fields: re.Match[str]) -> None:
        self.is_direct = fields["sign"] == "-"
        self.host = canonical_host(fields["host"])
        self.port = None if fields["port"] == "*" else int(fields["port"])


class Routes:
    """The URL prefixes of a command's upstreams, the rules about addresses, and the address of the sidecar."""

    def __init__(self, sidecar: Url, prefixes: list[tuple[str, Url]], rules: list[_Rule]) -> None:
        self._sidecar = sidecar
        self._prefixes = sorted(prefixes, key=lambda entry: -len(entry[1].target))
        self._rules = rules

    @staticmethod
    @lru_cache(maxsize=8)
    def parse(header: str) -> Routes | None:
        """Returns None if the header is malformed. Commands with equal headers share the result."""
        address, *entries = header.split(" ")
        sidecar = Url.parse(f"http://{address}")
        prefixes = []
        rules = []
        for entry in entries:
            name, _, text = entry.partition("=")
            if rule := _RULE.fullmatch(entry):
                rules.append(_Rule(rule))
            elif prefix := Url.parse(text):
                prefixes.append((name, prefix))
            else:
                return None
        return None if sidecar is None else Routes(sidecar, prefixes, rules)

    def resolve(self, url: Url) -> Url | None:
        """Returns the sidecar's URL for `url`, or None if no prefix matches."""
        for name, prefix in self._prefixes:
            if prefix.origin == url.origin and url.target.startswith(prefix.target):
                rest = url.target[len(prefix.target) :]
                if rest[:1] in ("", "/", "?"):
                    return self._upstream_url(name, rest)
        return None

    def resolve_by_default(self, url: Url) -> Url | None:
        """Returns the sidecar's URL for a `url` under no prefix, or None if the sidecar cannot request it."""
        if url.scheme in ("http", "https") and url.host and url.target[:1] in ("", "/", "?"):
            return self._upstream_url(_DEFAULT_UPSTREAM, url.target)
        return None

    def _upstream_url(self, name: str, rest: str) -> Url:
        return Url("http", self._sidecar.host, self._sidecar.port, f"{UPSTREAMS_PATH}{name}{rest}")

    def is_sidecar(self, host: str, port: int) -> bool:
        return port == self._sidecar.port and canonical_host(host) == canonical_host(self._sidecar.host)

    def leaves_direct(self, names: tuple[str, ...], port: int) -> bool:
        """Applies the first rule that matches any of a host's `names`."""
        hosts = [canonical_host(name) for name in names]
        return next((rule.is_direct for rule in self._rules if rule.host in hosts and rule.port in (None, port)), False)
