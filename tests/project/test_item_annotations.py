"""A function receives its `item` as the type of its annotation."""

from __future__ import annotations

import pytest

from agent.jobspec.python_calls import converts_items
from agent.project.folder import load_folder
from tests.cli.terminal import prime
from tests.project.trees import write

pytestmark = pytest.mark.system

HEAD = """
import enum, uuid
from datetime import date, datetime
from pathlib import Path
import prime

class Region(enum.Enum):
    EU = "eu"

def ids():
    return ["12"]

def days():
    return ["2026-03-01"]
"""


def project(root, keys, hint):
    job = f"@prime.job({keys})\ndef load(item: {hint}):\n    print('got', repr(item))"
    write(root, {"prime.yaml": "project: shop", "jobs/jobs.py": f"{HEAD}\n{job}"})
    return root


@pytest.mark.parametrize(
    ("keys", "hint", "received"),
    [
        ("for_each=['2026-03-01']", "date | None", "datetime.date(2026, 3, 1)"),
        ("for_each='{{ \"eu\" }}'", "Region", "<Region.EU: 'eu'>"),
        ("for_each='{{ \"007\" }}'", "int", "7"),
        ("steps=[ids], for_each=ids, needs={}", "int", "12"),
        ("steps=[days], for_each=days", "date", "datetime.date(2026, 3, 1)"),
    ],
)
def test_an_item_is_converted(tmp_path, keys, hint, received):
    done = prime("job", "run", "load", "--local", folder=project(tmp_path, keys, hint))
    assert (done.code, f"got {received}\n" in done.out) == (0, True), done.out + done.err


@pytest.mark.parametrize(
    ("keys", "hint"),
    [("for_each=[date(2026, 3, 1)]", "date"), ("for_each=[['eu']]", "list[str]"), ("for_each=iter([1, 2])", "float")],
)
def test_items_that_have_their_type_need_no_conversion(tmp_path, keys, hint):
    [job] = load_folder(project(tmp_path, keys, hint)).jobs()
    assert job.file.parsed.job.task.for_each.values
    assert not converts_items(job.file.parsed.job)


def test_an_invalid_constant_is_rejected_and_any_other_invalid_item_fails(tmp_path):
    rejected = prime("job", "validate", folder=project(tmp_path, "for_each=['eu', 'asia']", "Region"))
    assert (rejected.code, "'asia' is not a valid Region" in rejected.err) == (1, True)
    failed = prime("job", "run", "load", "--local", folder=project(tmp_path, "for_each='{{ 1.5 }}'", "int"))
    assert (failed.code, "is not a valid int" in failed.out + failed.err) == (1, True)
