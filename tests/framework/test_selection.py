"""The tables that select tests fit the tests."""

from __future__ import annotations

import re

import pytest
import yaml

from tests.framework.batches import GROUPS, PARTS
from tests.framework.selection import AIRFLOW_2, ROOT, SYSTEM, compiled, is_all_system


def test_each_pattern_names_a_file_or_a_test_that_exists() -> None:
    files = {f"tests/{path.relative_to(ROOT)}": path for path in ROOT.rglob("test_*.py")}

    def exists(pattern: str) -> bool:
        without_parameters = pattern.removeprefix("!").partition("[")[0]
        without_parameters = "::".join(without_parameters.split("::")[:2])  # a class can inherit its tests
        return any(
            compiled(without_parameters).match(f"{name}::{test}")
            for name, path in files.items()
            if name.startswith("tests/" + re.split(r"::|\*", without_parameters)[0])
            for test in re.findall(r"\b[Tt]est\w+", path.read_text())
        )

    paths = [path for group in GROUPS for path in group.patterns.split()]
    assert [pattern for pattern in (*SYSTEM, *AIRFLOW_2, *paths) if not exists(pattern)] == []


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


def test_the_quick_checks_import_each_file_that_has_a_quick_test() -> None:
    assert is_all_system("e2e/test_fence.py")
    assert is_all_system("cli/test_online.py"), "the file marks itself"
    assert not is_all_system("e2e/test_cluster.py"), "one of its tests is an exception"
    assert not is_all_system("releases/test_rules.py"), "only one of its tests is costly"
    assert [pattern for pattern in SYSTEM if pattern[0] == "!" and "*" in pattern.partition("::")[0]] == []


def test_each_group_runs_in_exactly_one_part():
    assert sorted(name for names in PARTS.values() for name in names) == sorted(group.name for group in GROUPS)
    assert set(PARTS["coverage"]) == {group.name for group in GROUPS if group.is_measured}


def test_the_workflow_and_the_script_know_every_part():
    workflow = yaml.safe_load((ROOT.parent / ".github/workflows/ci.yml").read_text())
    assert workflow["jobs"]["check"]["strategy"]["matrix"]["part"] == ["quick", *PARTS]
    assert f'parts="{" ".join(PARTS)}"' in (ROOT.parent / "scripts/check").read_text()
