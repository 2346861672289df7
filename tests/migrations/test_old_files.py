"""A stored job selects the same files as before, and may still edit the file of its event."""

from dataclasses import replace
from fnmatch import fnmatchcase
from string import printable

import pytest

from agent.jobspec.watchers import watcher_spec
from agent.migrations.old_defaults import changes_of, spelled_out
from prime._contract import CALL
from prime._path_patterns import PathPatterns
from tests.migrations.jobs import SQL, stored


def test_only_a_stored_job_may_edit_its_files():
    def allows(pattern, lacking=("level",)):
        return "changed_file" in (
            spelled_out(stored(SQL | {"trigger": {"files": pattern}}, lacking=lacking)).job.allow or ()
        )

    assert (allows("/inbox"), allows("s3://drop"), allows("/inbox", ())) == (True, True, False)


@pytest.mark.parametrize("pattern", ["x[^_]", "x[^0-9]", "x[^a-]", "x[^-]", "x[!^]", "x[a^]"])
def test_a_stored_pattern_matches_what_it_matched_before(pattern):
    step = {"task": "shell", "config": {"SCRIPT": "true"}, "artifacts": [pattern]}
    job = spelled_out(stored({"artifacts": [pattern], "steps": {"a": step}}, lacking=("level",))).job
    names = [f"x{character}" for character in printable if character != "/"]
    for patterns in (job.artifacts, job.steps[0].artifacts):
        assert [*filter(PathPatterns.of(patterns).matches, names)] == [
            one for one in names if fnmatchcase(one, pattern)
        ]


def test_a_stored_watcher_keeps_its_carets_and_its_job_lists_the_change():
    bundle = stored(
        SQL | {"trigger": {"files": {"pattern": "s3://drop/[^_]*", "exclude": "[^a]b"}}}, lacking=("level",)
    )
    assert [change.name for change in changes_of(bundle)] == ["changed_file_fails", "caret_negates"]
    watcher = replace(watcher_spec(bundle.job), level=bundle.job.level)
    python = stored({"task": {"name": "python"}}, lacking=("level",))
    call = spelled_out(replace(python, job=watcher)).job.task.config[CALL]
    assert ("[_^]*" in call, "[a^]b" in call) == (True, True)
