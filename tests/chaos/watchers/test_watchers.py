"""A few stories of watchers hold, and their oracle catches each mutant. `make watchers` tries more."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from tests.chaos.watchers.__main__ import MUTANTS
from tests.chaos.watchers.play import outcome_of
from tests.chaos.watchers.rows import play as row_play
from tests.framework.effort import effort

WORLD = ["oracle", "sources", "stories", "rows.oracle", "rows.senders", "rows.stories"]


@pytest.mark.parametrize("seed", effort(short=range(8, 16), long=range(200)))
def test_p2_each_event_gets_one_run_and_a_starved_watcher_is_reported(seed: int) -> None:
    outcome = outcome_of(seed)
    assert not outcome.check, "\n".join((*outcome.transcript, outcome.failure))
    assert outcome.record.runs


@pytest.mark.parametrize("seed", effort(short=(*range(10), 32, 452), long=range(500)))
def test_the_delivered_rows_are_loaded_once(seed: int) -> None:
    outcome = row_play.outcome_of(seed)
    assert not outcome.check, "\n".join((*outcome.transcript, outcome.failure))


@pytest.mark.parametrize("name", MUTANTS)
def test_the_oracle_catches_a_mutant(name: str) -> None:
    assert MUTANTS[name].shown_by(MUTANTS[name].seed)


@pytest.mark.parametrize("name", WORLD)
def test_the_oracle_and_its_world_import_nothing_from_prime(name: str) -> None:
    nodes = list(ast.walk(ast.parse((Path(__file__).parent / f"{name.replace('.', '/')}.py").read_text())))
    modules = {node.module or "" for node in nodes if isinstance(node, ast.ImportFrom)}
    modules |= {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    own = {module for module in modules if module.startswith(("agent", "prime", "tests"))}
    assert own <= {f"tests.chaos.watchers.{other}" for other in WORLD}
