"""The tables that select tests fit the tests and `scripts/check`."""

from __future__ import annotations

import re

import pytest

from tests.selection import BATCHES, FAILOVER, ROOT, SYSTEM, compiled


def test_each_pattern_names_a_file_or_a_test_that_exists() -> None:
    files = {f"tests/{path.relative_to(ROOT)}": path for path in ROOT.rglob("test_*.py")}

    def exists(pattern: str) -> bool:
        without_parameters = pattern.removeprefix("!").partition("[")[0]
        return any(
            compiled(without_parameters).match(f"{name}::{test}")
            for name, path in files.items()
            if name.startswith("tests/" + re.split(r"::|\*", without_parameters)[0])
            for test in re.findall(r"def (test_\w+)", path.read_text())
        )

    paths = [path for batch in BATCHES.values() for path in batch.paths.split()]
    assert [pattern for pattern in (*SYSTEM, *FAILOVER, *paths) if not exists(pattern)] == []


@pytest.mark.parametrize(
    ("test", "matches"),
    [
        ("a/test_one.py::test_it", True),
        ("a/test_kept.py::test_it", False),
        ("b/test_one.py::test_it[2.11]", True),
        ("b/test_one.py::test_it[3.2]", False),
        ("c/a/test_one.py::test_it", False),
    ],
)
def test_a_pattern_is_the_beginning_of_an_id_and_an_exception_wins(test: str, *, matches: bool) -> None:
    assert bool(compiled("a/", "!a/test_kept.py", "b/*[2.").match(f"tests/{test}")) == matches


def test_the_script_takes_each_batch_once() -> None:
    script = (ROOT.parent / "scripts" / "check").read_text()
    taken = " ".join(re.findall(r"^  (?:take|for name in) ([a-z ]+)", script, re.MULTILINE)).split()
    assert sorted(taken) == sorted(BATCHES)
