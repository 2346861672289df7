"""Results say which instances have not really run."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.terminal import prime
from tests.testing.project import make_project, with_items

pytestmark = pytest.mark.system


TESTS = """\
- {name: nothing, with: {secrets: {PASSWORD: x}}, given: {/load: {outputs: {rows: 1}}}}
- {name: the task, with: {secrets: {PASSWORD: x}}, given: {/load: real}}
- {name: compiled, scope: none, expect: {ticks: 2026-03-02T02:00:00Z}}
"""


@pytest.mark.e2e
def test_results_and_coverage_name_the_instances_that_were_replaced(tmp_path: Path) -> None:
    with_items(make_project(tmp_path, TESTS))
    report = prime("test", "--coverage", "-o", "json", folder=tmp_path).json()
    assert [(one["state"], one["replaced"], one["ran"]) for one in report["tests"]] == [
        ("passed", ["orders/load", "orders/shell"], []),
        ("passed", ["orders/shell"], ["orders/load"]),
        ("passed", [], []),
    ]
    assert report["coverage"]["never_ran"] == ["orders/shell"]
    done = prime("test", "-k", "nothing", "--coverage", "--junit", tmp_path / "results.xml", folder=tmp_path)
    assert sum("orders/load, orders/shell" in line for line in done.out.splitlines()) == 3  # result, and two gaps
    assert "orders/load, orders/shell</system-out>" in (tmp_path / "results.xml").read_text()
