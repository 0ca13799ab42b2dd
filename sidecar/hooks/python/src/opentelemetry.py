"""Loads Decree's hook if OpenTelemetry's `sitecustomize` module hides Decree's.

That module runs no other one, but it imports `opentelemetry`. The real one is a namespace package, so Python prefers
this file wherever it is on the path. Once Decree's `sitecustomize` has run, no import finds this file.
"""

import os
import sys

_path = os.path.join(os.path.dirname(os.path.abspath(__file__)), "sitecustomize.py")
if sys.version_info[0] == 2:
    raise ImportError("No module named opentelemetry")
del sys.modules[__name__]
with open(_path, "rb") as _source:
    exec(compile(_source.read(), _path, "exec"), {"__name__": "decree_sitecustomize", "__file__": _path})
__import__(__name__)
