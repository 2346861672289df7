"""The supplied Prometheus rules cover everything that `prime problems` can list."""

from __future__ import annotations

import pytest
import yaml

from agent.days.findings import KINDS
from tests.reference.monitoring import RULE_FILES

OWN_METRICS = {"missing": "prime_ticks_open", "stale": "prime_ticks_stale"}


@pytest.fixture(scope="module")
def expressions():
    groups = [group for file in RULE_FILES for group in yaml.safe_load(file.read_text())["groups"]]
    return "\n".join(rule["expr"] for group in groups for rule in group["rules"])


@pytest.mark.parametrize("kind", [kind.name for kind in KINDS])
def test_each_kind_of_problem_has_a_rule(expressions, kind):
    assert OWN_METRICS.get(kind, f'prime_problems{{kind="{kind}"}}') in expressions


def test_a_blocked_watcher_has_a_rule(expressions):
    assert "prime_watcher_blocked_seconds" in expressions
