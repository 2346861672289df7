"""What the code itself must keep, where no linter looks."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("agent", "consensus", "transport", "executors", "prime")
RAFT_CORE = {f"consensus.{name}" for name in ("follower", "leader", "node", "raft")}  # one state machine in four files


def test_what_the_architecture_names_is_there() -> None:
    pages = [ROOT / "ARCHITECTURE.md", *(ROOT / "docs" / "design").glob("*.md")]
    text = "".join(page.read_text() for page in pages)
    files = [path for folder in (*PACKAGES, "tests", "docs") for path in (ROOT / folder).rglob("*.py")]
    assert set(re.findall(r"\b[a-z_]+\.py\b", text)) <= {path.name for path in files}
    tests = "".join(path.read_text() for path in files if "tests" in path.parts)
    assert [name for name in re.findall(r"`(test_\w+)`", text) if f"def {name}(" not in tests] == []


def test_the_paths_of_the_architecture_exist() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text()
    paths = re.findall(r"`([a-z_/]+/[a-z_]+\.py)`", text)
    assert [path for path in paths if not (ROOT / path).exists() and not (ROOT / "agent" / path).exists()] == []
    folders = {path.parent.name for path in (ROOT / "agent").glob("*/__init__.py")}
    assert folders <= set(re.findall(r"\*\*`(\w+)/`\*\*", text))


def test_no_files_import_each_other_in_a_circle() -> None:
    """Imports inside functions and for type checkers count too."""
    files = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
    }
    imports: dict[str, set[str]] = {}
    for name, path in files.items():
        found = {one if one in files else one.rpartition(".")[0] for one in imported(path)} & files.keys()
        node, others = ("raft core", found - RAFT_CORE) if name in RAFT_CORE else (name, found)
        imports.setdefault(node, set()).update("raft core" if one in RAFT_CORE else one for one in others)
    TopologicalSorter(imports).prepare()  # a CycleError names the files


def test_no_file_imports_from_a_file_of_tests() -> None:
    """What tests share is in a harness beside them."""
    assert importers("tests", r"tests\.(\w+\.)*test_", "test_") == []


def test_scripts_import_nothing_from_the_tests() -> None:
    """A program that needs their harnesses lives among them, as `tests/bench/runs` does."""
    assert importers("scripts", r"tests\b", "tests") == []


def importers(folder: str, pattern: str, word: str) -> list[str]:
    """The Python files of a folder that import a name that begins so. Scripts have no suffix.

    word: a part of each such name. Files without it need not be parsed.
    """
    return [
        f"{path.relative_to(ROOT)}: {name}"
        for path in sorted((ROOT / folder).rglob("*"))
        if path.suffix == ".py" or (path.is_file() and re.match(rb"#!.*python", path.read_bytes()))
        if word in path.read_text().replace(f"def {word}", "")
        for name in imported(path)
        if re.match(pattern, name)
    ]


def imported(path: Path) -> Iterator[str]:
    """The names that a file imports, each with its module."""
    for node in statements(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (one.name for one in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{one.name}" for one in node.names)


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """The nodes of a tree without its expressions, which are most of it and contain no import."""
    yield node
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield from statements(child)


def test_a_guard_names_the_level_of_its_feature() -> None:
    """A guard that compares with `NEWEST` would turn a released feature off during the next upgrade."""
    guard = re.compile(r"([<>]=? |[=!]= |refuse_newer\(\s*)(levels\.)?NEWEST\b|\bNEWEST [<>=!]")
    agent = ROOT / "agent"
    guarded = [path.relative_to(agent) for path in agent.rglob("*.py") if guard.search(path.read_text())]
    assert [path.name for path in guarded if path.parts[0] not in {"runtable", "replication"}] == ["newer_keys.py"]
