"""The manual's table of rules."""

from __future__ import annotations

import re
from dataclasses import fields
from pathlib import Path

from agent.jobspec.editions import NO_EDITION, RULES, Rules

PAGE = Path(__file__).parents[3] / "docs" / "editions.md"


def test_the_manual_has_a_row_for_each_rule_and_a_column_for_each_edition():
    section = PAGE.read_text().partition("\n## The rules\n")[2].partition("\n## ")[0]
    header, _line, *rows = (line.strip("| ").split(" | ") for line in section.strip().splitlines())
    assert header[2:] == [f"edition {edition}" for edition in RULES]
    assert [re.search(r"`(\w+)`", row[0])[1] for row in rows] == [rule.name for rule in fields(Rules)]
    assert {len(row) for row in rows} == {len(header)}


def test_the_latest_edition_has_every_rule():
    latest = RULES[max(RULES)]
    assert [rule.name for rule in fields(Rules) if getattr(latest, rule.name) == getattr(NO_EDITION, rule.name)] == []
