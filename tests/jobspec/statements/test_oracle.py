"""The partition and batch checks, against what common SQL really loads on DuckDB and PostgreSQL."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from agent.jobspec.template import render
from agent.project import children
from tests.jobspec.statements.checked import key_problems, window_problems
from tests.jobspec.statements.idioms import BOTH, CUSTOMERS, DAYS, GROUP, LOADED, PER_DAY, PER_KEY, SCHEMA, SUMS
from tests.plugins.real_packages import CACHE

IDIOMS = {"partitions": PER_KEY, "batch_size": PER_DAY}
CHECKS = {"partitions": key_problems, "batch_size": window_problems}
WRONG = [(feature, name) for feature, idioms in IDIOMS.items() for name, idiom in idioms.items() if idiom.fix]
BATCHES = [(DAYS[3], DAYS[6]), (DAYS[0], DAYS[3])]  # a repair can load an older batch after a newer one


def rendered(sql, key, start, end):
    return render(sql, {"partition": key, "START_DATE": start, "END_DATE": end, "SCHEDULE_DATE": end})


def runs_of(feature, sql):
    if feature == "batch_size":
        return [rendered(sql, "", *window) for window in BATCHES]
    windows = list(pairwise(DAYS)) if "START_DATE" in sql else [DAYS[:2]]
    return [rendered(sql, key, *window) for window in windows for key in CUSTOMERS]


@pytest.fixture(params=BOTH)
def database(request, tmp_path, monkeypatch):
    """The name of a database, and the command that runs loads on it."""
    script = str(Path(__file__).with_name("run_loads.py"))
    if request.param == "postgresql":
        return request.param, [sys.executable, "-I", script, "psycopg", request.getfixturevalue("postgresql_url")]
    (tmp_path / "in").mkdir()
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    python = children.installed(tmp_path, {"PACKAGES": "duckdb>=1.4 pytz"})[0]
    return request.param, [python, "-I", script, "duckdb", ":memory:"]


@pytest.mark.system
@pytest.mark.parametrize("feature", IDIOMS)
def test_an_idiom_loads_wrong_data_if_it_has_a_fix_and_each_fix_loads_correct_data(database, feature):
    name_of_database, command = database
    idioms = {name: idiom for name, idiom in IDIOMS[feature].items() if name_of_database in idiom.databases}
    totals = f"{SUMS} {GROUP}" if feature == "partitions" else f"{SUMS} WHERE {LOADED} {GROUP}"
    loads = []
    for idiom in idioms.values():
        loads.append({"scripts": [SCHEMA], "query": idiom.expected or totals})
        versions = (idiom.sql, idiom.fix.sql if idiom.fix else idiom.sql)
        loads += [{"scripts": [SCHEMA, *runs_of(feature, sql)], "query": idiom.result} for sql in versions]

    results = iter(json.loads(subprocess.check_output(command, input=json.dumps(loads), text=True)))

    assert len(idioms) >= 40
    for name, idiom in idioms.items():
        expected, loaded, fixed = next(results), next(results), next(results)
        assert isinstance(expected, list), (name, expected)
        assert expected, name
        assert isinstance(loaded, list) or name == "unquoted key", (name, loaded)
        assert (loaded != expected) == bool(idiom.fix), name
        assert fixed == expected, name


@pytest.mark.parametrize(("feature", "name"), WRONG)
def test_a_wrong_idiom_is_rejected_and_its_fix_follows_the_advice(feature, name):
    idiom = IDIOMS[feature][name]
    messages = [problem.message for problem in CHECKS[feature](idiom.sql)]

    assert any(idiom.fix.advice in message for message in messages), messages
    for snippet in re.findall(r"`([^`]*\{\{[^`]*)`", " ".join(messages)):
        assert snippet in idiom.fix.sql.replace(" t.", " ")
    assert CHECKS[feature](idiom.fix.sql) == []


@pytest.mark.parametrize("feature", IDIOMS)
def test_at_most_one_correct_idiom_in_ten_is_rejected_and_a_comment_silences_it(feature):
    correct = {name: idiom.sql for name, idiom in IDIOMS[feature].items() if not idiom.fix}
    warned = {name: problems for name, sql in correct.items() if (problems := CHECKS[feature](sql))}

    assert len(warned) * 10 <= len(correct), warned
    for name, problems in warned.items():
        lines = correct[name].splitlines()
        for problem in problems:
            lines[problem.line - 1] += f" -- prime: ignore {feature}"
        assert CHECKS[feature]("\n".join(lines)) == []
