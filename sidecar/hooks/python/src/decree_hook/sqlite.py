"""Gives SQLite's time and random functions the command's values."""

from __future__ import annotations

import os
from functools import partial

from .clock import now, real_time
from .context import command_scope
from .databases import note_connection
from .entropy import for_secrets, for_simulation
from .patching import replace_builtins

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Milliseconds from the start of the Julian calendar to the Unix epoch.
_JULIAN_OFFSET = 210_866_760_000_000
# SQLite's default limit for the length of a value.
_MAX_LENGTH = 1_000_000_000

# Each date function, and the positions of its arguments that are time values.
_DATE_FUNCTIONS = {
    "date": (0,),
    "time": (0,),
    "datetime": (0,),
    "julianday": (0,),
    "unixepoch": (0,),
    "strftime": (1,),
    "timediff": (0, 1),
}
_KEYWORDS = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}


def _milliseconds() -> int:
    scope = command_scope()
    return (real_time.time_ns() if scope is None else now(scope)) // 1_000_000


def _replace_vfs_clock(module: Any) -> bool:
    """Replaces the clock from which SQLite takes 'now', and returns whether it could.

    The date functions remain SQLite's own, so they keep their speed and stay valid in indexes and generated columns.
    """
    try:
        import ctypes

        find = ctypes.CDLL(getattr(module, "__file__", None)).sqlite3_vfs_find
    except (ImportError, OSError, AttributeError):
        return False

    clock_type = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.POINTER(ctypes.c_int64))

    class Vfs(ctypes.Structure):
        """The beginning of `sqlite3_vfs`, up to the last member of its version 2."""

        _fields_ = (
            ("version", ctypes.c_int),
            ("sizes", ctypes.c_int * 2),
            ("next", ctypes.c_void_p),
            ("name_data_and_methods", ctypes.c_void_p * 14),
            ("current_time", clock_type),
        )

    def current_time(_vfs: object, result: Any) -> int:
        result[0] = _JULIAN_OFFSET + _milliseconds()
        return 0

    find.argtypes, find.restype = [ctypes.c_char_p], ctypes.c_void_p
    address = find(None)
    if not address or Vfs.from_address(address).version < 2:
        return False
    clock = clock_type(current_time)
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(clock))  # SQLite keeps the pointer until the process ends.
    while address:
        vfs = Vfs.from_address(address)
        if vfs.version >= 2:
            vfs.current_time = clock
        address = vfs.next
    return True


class _DateFunctions:
    """Overrides the date functions, for builds of Python that do not export SQLite's C interface.

    Each call replaces 'now' with the time, and evaluates the built-in function on a private connection.
    """

    def __init__(self, connection_class: Any) -> None:
        self._connection_class = connection_class
        self._idle: list[Any] = []
        os.register_at_fork(after_in_child=self._idle.clear)
        self._names = [name for name in _DATE_FUNCTIONS if self._exists(name)]

    def install(self, create_function: Callable[..., None]) -> None:
        for name in self._names:
            # SQLite allows only deterministic functions in indexes and generated columns.
            create_function(name, -1, self._function(name), deterministic=True)
        for keyword, name in _KEYWORDS.items():
            create_function(keyword, 0, self._function(name))

    def _exists(self, name: str) -> bool:
        try:
            self._evaluate(name, [None, None])
        except self._connection_class(":memory:").OperationalError:
            return False
        return True

    def _evaluate(self, name: str, arguments: list[object]) -> object:
        try:
            connection = self._idle.pop()
        except IndexError:
            connection = self._connection_class(":memory:", check_same_thread=False)
        try:
            return connection.execute(f"SELECT {name}({','.join('?' * len(arguments))})", arguments).fetchall()[0][0]
        finally:
            self._idle.append(connection)

    def _function(self, name: str) -> Callable[..., object]:
        positions = _DATE_FUNCTIONS[name]

        def function(*given: object) -> object:
            arguments = [*given, "now"] if len(given) == positions[0] else list(given)
            for position in positions:
                value = arguments[position] if position < len(arguments) else None
                if isinstance(value, str) and value.lower() in ("now", "subsec", "subsecond"):
                    seconds, fraction = divmod(_milliseconds(), 1000)
                    text = real_time.strftime("%Y-%m-%d %H:%M:%S", real_time.gmtime(seconds))
                    arguments[position] = f"{text}.{fraction:03}"
                    if value.lower() != "now" and name != "timediff":
                        arguments.append(value)
            return self._evaluate(name, arguments)

        return function


def _random() -> int:
    # Like SQLite, avoid the one value for which `abs(random())` overflows.
    return max(int.from_bytes(for_simulation().draw("sqlite", 8), "big", signed=True), 1 - (1 << 63))


def _randomblob(size: Any) -> bytes:
    try:
        length = max(1, int(float(size)))
    except (TypeError, ValueError):
        length = 1
    if length > _MAX_LENGTH:
        raise OverflowError  # The `sqlite3` module reports this as "string or blob too big".
    return for_secrets().draw("sqlite", length)


def patch_sqlite(module: Any) -> None:
    real_connect, connection_class = module.connect, module.Connection
    dates = None if _replace_vfs_clock(module) else _DateFunctions(connection_class)

    def connect(_: object, /, *args: Any, **kwargs: Any) -> Any:
        connection = real_connect(*args, **kwargs)
        if isinstance(connection, connection_class):
            note_connection(connection, args[0] if args else kwargs.get("database"))
            create_function = partial(connection_class.create_function, connection)
            create_function("random", 0, _random)
            create_function("randomblob", 1, _randomblob)
            if dates is not None:
                dates.install(create_function)
        return connection

    replace_builtins(module, connect)
