"""The hook's modules have no import cycle. Imports inside functions and for type checking count."""

import ast
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name

import pytest

from support import TESTS


def imported_modules(source, package, modules):
    """Yields each module that an import statement names. `from a import b` names `a.b` if that is in `modules`."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            parent = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                child = f"{parent}.{alias.name}"
                yield child if child in modules else parent


def import_graph(root):
    """Maps each module below `root` to the modules that it imports."""
    paths = [path.relative_to(root) for path in root.rglob("*.py")]
    modules = {".".join(path.with_suffix("").parts).removesuffix(".__init__"): path for path in paths}
    return {
        name: set(imported_modules((root / path).read_bytes(), ".".join(path.parent.parts), modules))
        for name, path in modules.items()
    }


def find_cycle(graph):
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return error.args[1]
    return []


def test_the_modules_have_no_import_cycle():
    graph = import_graph(TESTS.parent / "src")
    assert "decree_hook.context" in graph["decree_hook"]
    assert find_cycle(graph) == []


@pytest.mark.parametrize(
    "source", ["import hook.first", "def load():\n    from . import first", "if False:\n    from .first import Name"]
)
def test_every_form_of_import_can_close_a_cycle(tmp_path, source):
    (tmp_path / "hook").mkdir()
    (tmp_path / "hook/first.py").write_text("from . import second")
    (tmp_path / "hook/second.py").write_text(source)
    assert set(find_cycle(import_graph(tmp_path))) == {"hook.first", "hook.second"}
