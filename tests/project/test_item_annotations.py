"""The warning about a function whose `item` argument is annotated with a type that its items do not have."""

from __future__ import annotations

import pytest

from agent.jobspec.check_names import Check
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

pytestmark = pytest.mark.system

PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
JOBS = """
import enum
from datetime import date
import prime

class Region(enum.Enum):
    EU = "eu"

@prime.job(typed_params=True, for_each="{{ .params.regions }}")
def by_region(item: Region, regions: list[Region]): ...

@prime.job(for_each=["2026-03-01"])
def by_day(item: date | None): ...

@prime.job(for_each=["2026-03-01"], allow=["unconverted_item"])
def allowed(item: date): ...

@prime.job(for_each=[date(2026, 3, 1)])
def with_real_dates(item: date): ...

@prime.job(for_each=[["eu"]])
def with_lists(item: list[str]): ...
"""


def test_only_items_that_arrive_as_another_type_get_a_warning(tmp_path):
    write(tmp_path, {"optimus.yaml": PROJECT, "jobs/jobs.py": JOBS})
    problems = validate(load_folder(tmp_path)).problems
    assert [problem.check for problem in problems] == [Check.UNCONVERTED_ITEM] * 2
    assert [problem.message.partition(":")[0] for problem in problems] == ["by_region", "by_day"]
