"""Refuses a command's use of native clients, whose sockets the hook cannot see, at their Python entry points.

A version of a library that lacks what is patched keeps working, without the check.
"""

from __future__ import annotations

from ..patching import extend_type, named_like
from ..refusals import guarding_routes

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

# The flag of a class whose attributes can be assigned, unless it is also immutable.
_HEAP_TYPE = 1 << 9
_IMMUTABLE_TYPE = 1 << 8


def checked(original: Callable[..., Any], check: Callable[..., None]) -> Callable[..., Any]:
    """Returns a function that first passes its arguments to `check`, if a command's traffic can be refused."""

    def function(*args: Any, **kwargs: Any) -> Any:
        if guarding_routes() is not None:
            check(*args, **kwargs)
        return original(*args, **kwargs)

    vars(function)["__wrapped__"] = original
    return named_like(original, function)


def set_methods(cls: Any, methods: dict[str, object]) -> None:
    """Also works for an extension type."""
    if cls.__flags__ & (_HEAP_TYPE | _IMMUTABLE_TYPE) == _HEAP_TYPE:
        for name, method in methods.items():
            setattr(cls, name, method)
    else:
        extend_type(cls, methods)


def guard(cls: Any, names: Iterable[str], check: Callable[[Any], None]) -> None:
    """Has each of the methods that `cls` has call `check` with its instance first."""

    def check_instance(self: Any, /, *_args: Any, **_kwargs: Any) -> None:
        check(self)

    methods = {name for base in getattr(cls, "__mro__", ()) for name in names if name in vars(base)}
    if methods:
        set_methods(cls, {name: checked(getattr(cls, name), check_instance) for name in methods})


def database_address(host: object, port: object, default_port: int) -> tuple[str, int]:
    """A Unix socket counts as `localhost`."""
    name = str(host or "")
    number = int(str(port)) if str(port).isdecimal() else 0
    return ("localhost" if name[:1] in ("", "/", "@") else name), number or default_port


def url_address(url: str, default_ports: dict[str, int]) -> tuple[str, int] | None:
    """Returns None if the URL has no host, or is malformed. The library then reports that."""
    from urllib.parse import urlsplit

    try:
        parts = urlsplit(url if "://" in url else f"//{url}")
        return (parts.hostname, parts.port or default_ports.get(parts.scheme, 0)) if parts.hostname else None
    except ValueError:
        return None
