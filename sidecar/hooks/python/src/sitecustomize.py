"""Loads Decree's hook, then the `sitecustomize` module that this one hides.

Every Python interpreter in the container runs this file, so its syntax must stay valid in Python 2.7.
"""

import os
import sys

_HERE = os.path.dirname(os.path.abspath(__file__))
_DIRECTORY = os.path.dirname(_HERE)


def _report(problem):
    # type: (str) -> None
    """Tells the sidecar why the hook does not work, or with an empty string that it does."""
    try:
        with open(os.path.join(_DIRECTORY, "status", "loaded"), "wb") as status:
            status.write(problem.encode("utf-8", "replace"))
    except (IOError, OSError):
        pass


def _install():
    # type: () -> None
    version = tuple(sys.version_info[:2])
    if version < (3, 9) or sys.implementation.name != "cpython":
        _report("The hook needs CPython 3.9 or later, but %s is Python %s." % (sys.executable, sys.version.split()[0]))
        return
    try:
        import decree_hook

        decree_hook.install(_DIRECTORY, _report)
    except Exception as error:
        _report("The Python hook could not be installed: %s." % error)


def _chain():
    # type: () -> None
    entries = [(index, entry) for index, entry in enumerate(sys.path) if os.path.abspath(entry) == _HERE]
    if not entries:
        return
    for index, _ in reversed(entries):
        del sys.path[index]
    this = sys.modules.pop("sitecustomize", None)
    try:
        __import__("sitecustomize")
    except ImportError as error:
        if "sitecustomize" not in (getattr(error, "name", None) or str(error)):
            raise
    finally:
        for index, entry in entries:
            sys.path.insert(index, entry)
        # Python 2 clears the globals of a module that nothing refers to.
        if this is not None and (sys.version_info[0] < 3 or "sitecustomize" not in sys.modules):
            sys.modules["sitecustomize"] = this


class _Finder(object):
    """Finds the modules in this directory, except for the stand-in for `opentelemetry`."""

    def find_spec(self, name, target=None):
        # type: (str, None) -> object
        if name not in ("decree_hook", "sitecustomize"):
            return None
        machinery = sys.modules["_frozen_importlib_external"]
        return machinery.FileFinder(_HERE, (machinery.SourceFileLoader, [".py"])).find_spec(name)


def _hide_stand_in():
    # type: () -> None
    if "_frozen_importlib_external" in sys.modules:
        sys.path_hooks.insert(0, _path_hook)  # type: ignore[arg-type]
        for entry in list(sys.path_importer_cache):
            if os.path.normpath(entry) == _HERE:
                del sys.path_importer_cache[entry]


def _path_hook(entry):
    # type: (str) -> _Finder
    if os.path.normpath(entry) != _HERE:
        raise ImportError("not the hook's directory")
    return _Finder()


_hide_stand_in()
if __name__ == "sitecustomize":
    _install()
    _chain()
elif "ddtrace" not in sys.modules:
    # The stand-in runs this file. ddtrace may unload what it has imported, and then runs the file itself.
    _install()
