"""Replaces functions so that programs cannot tell the difference."""

from __future__ import annotations

import gc
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, TypeVar

    F = TypeVar("F", bound=Callable[..., Any])

MethodType: Any = type((lambda: None).__get__(0))


def named_like(original: Any, replacement: F) -> F:
    """Gives `replacement` the name by which pickle and Django's migrations refer to `original`."""
    for attribute in ("__module__", "__name__", "__qualname__", "__doc__"):
        value = getattr(original, attribute, None)
        if value is not None:
            setattr(replacement, attribute, value)
    return replacement


def replaces(owner: object, name: str) -> Callable[[F], F]:
    """A decorator that installs a function in place of the Python function or method `owner.name`."""

    def install(replacement: F) -> F:
        original = getattr(owner, name)
        vars(named_like(original, replacement))["__wrapped__"] = original
        setattr(owner, name, replacement)
        return replacement

    return install


class _ModuleReference:
    """The `self` of a replaced built-in function. It unpickles as the module, also without the hook."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __reduce__(self) -> tuple[object, ...]:
        import importlib

        return importlib.import_module, (self.name,)


def replace_builtins(module: Any, *replacements: Callable[..., Any]) -> None:
    """Replaces the built-in functions of `module` that have the names of `replacements`.

    A Python function that is stored in a class, like `logging.Formatter.converter`, would receive `self`,
    which a built-in does not. Neither does a bound method, so each replacement is bound to a first argument
    that it ignores.
    """
    reference = _ModuleReference(module.__name__)
    changes = {}
    for replacement in replacements:
        original = getattr(module, replacement.__name__, None)
        if original is not None:
            changes[id(original)] = MethodType(named_like(original, replacement), reference)
    rebind(changes)


def rebind(changes: dict[int, object]) -> None:
    """Updates the globals of loaded modules, where `from time import time` has left references.

    `changes` maps the ID of an old object to its replacement. The caller keeps the old objects alive.
    """
    for name, module in list(sys.modules.items()):
        if type(module) is type(sys) and not name.startswith(("decree_hook", "posix")):
            namespace = vars(module)
            if not changes.keys().isdisjoint(map(id, list(namespace.values()))):
                for key, value in list(namespace.items()):
                    if id(value) in changes:
                        namespace[key] = changes[id(value)]


def extend_type(cls: type, attributes: dict[str, object]) -> None:
    """Sets attributes of an immutable extension type.

    Substituting a subclass would break exact type checks, pickles and C extensions. The caller keeps the
    old attributes alive, because the interpreter's caches do not own their references.
    """
    gc.get_referents(cls.__dict__)[0].update(attributes)
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
