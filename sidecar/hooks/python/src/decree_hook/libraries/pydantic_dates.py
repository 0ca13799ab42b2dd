"""Makes Pydantic's past and future dates compare with the command's clock instead of its native code's.

Only the copy of a schema that a validator is built from changes. JSON schemas and serializers see the original.
"""

from __future__ import annotations

import sys
from datetime import date, datetime, timedelta, timezone
from functools import partial

from ..clock import SECOND, now, real_time
from ..context import command_scope
from ..patching import rebind, replaces

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# These keys of a schema hold the application's data.
_DATA = ("default", "metadata", "expected", "members", "serialization", "custom_error_context")

# Searching every schema would slow down the start of applications that have no such field.
_is_used = False


def _check(kind: str, operation: str, offset: int | None, value: date) -> date:
    scope = command_scope()
    seconds = real_time.time() if scope is None else now(scope.copy()) / SECOND
    zone = None if offset is None else timezone(timedelta(seconds=offset))
    moment = datetime.fromtimestamp(seconds, timezone.utc).astimezone(zone)
    present = moment.date()
    if isinstance(value, datetime):
        present = moment.replace(tzinfo=None) if value.utcoffset() is None else moment
    if value < present if operation == "past" else value > present:
        return value
    raise sys.modules["pydantic_core"].PydanticKnownError(f"{kind}_{operation}")


def _adapt(node: Any) -> Any:
    """Returns `node` itself if nothing in it reads the clock."""
    if type(node) in (list, tuple):
        items = [_adapt(item) for item in node]
        return node if all(new is old for new, old in zip(items, node)) else type(node)(items)
    if type(node) is not dict:
        return node
    kind = node.get("type")
    if kind in ("date", "datetime") and node.get("now_op"):
        inner = dict(node)
        check = partial(_check, kind, inner.pop("now_op"), inner.pop("now_utc_offset", None))
        reference = {"ref": inner.pop("ref")} if "ref" in inner else {}
        function = {"type": "no-info", "function": check}
        vars(check)["__name__"] = node["now_op"]  # Otherwise error messages would show its address.
        return {"type": "function-after", "function": function, "schema": inner, **reference}
    adapted = {key: item if type(kind) is str and key in _DATA else _adapt(item) for key, item in node.items()}
    if all(adapted[key] is node[key] for key in node):
        return node
    if kind == "union":
        adapted["choices"] = list(map(_labelled, node["choices"], adapted["choices"]))
    return adapted


def _labelled(original: Any, adapted: Any) -> Any:
    """Keeps the name by which an error's location refers to a union's choice."""
    if adapted is original or type(original) is tuple or original["type"] in ("model", "dataclass"):
        return adapted
    core = sys.modules["pydantic_core"]
    try:
        return adapted, core.SchemaValidator(original).title
    except core.SchemaError:
        return adapted  # It refers to definitions elsewhere in the schema.


def patch_types(module: Any) -> None:
    def watch(cls: Any) -> None:
        original = cls.__get_pydantic_core_schema__.__func__

        def schema(cls: type, source: object, handler: object) -> Any:
            global _is_used
            _is_used = True
            return original(cls, source, handler)

        cls.__get_pydantic_core_schema__ = classmethod(schema)

    for name in ("PastDate", "FutureDate", "PastDatetime", "FutureDatetime"):
        if hasattr(getattr(getattr(module, name, None), "__get_pydantic_core_schema__", None), "__func__"):
            watch(getattr(module, name))


def patch_validators(module: Any) -> None:
    original: Any = getattr(module, "create_schema_validator", None)
    if original is None:
        return

    @replaces(module, "create_schema_validator")
    def create_schema_validator(schema: Any, *args: Any, **kwargs: Any) -> Any:
        return original(_adapt(schema) if _is_used else schema, *args, **kwargs)

    rebind({id(original): create_schema_validator})
