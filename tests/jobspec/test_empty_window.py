"""The checks of windows that would load nothing, or something else than Optimus does."""

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.empty_window import empty_window_problems, mentions_window
from agent.jobspec.checks.optimus_windows import inherited_window_problems
from agent.jobspec.file_archive import pack
from agent.jobspec.files.job import parse_job
from agent.plugins import shipped
from prime._contract import CALL, call_text

HEAD = "version: 3\nname: load\nowner: me\n"
BOTH = "day >= '{{ .START_DATE }}' and day < '{{ .END_DATE }}'"
FUNCTION = f"task: {{name: python, config: {{PRIME_VALUES: '{{}}', {CALL}: '{call_text('jobs:load', '', [])}'}}}}"


def bundle_of(job, **variables):
    return Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, shipped()), variables=variables)


@pytest.mark.parametrize(
    ("keys", "assets", "files", "is_rejected"),
    [
        ("task: {name: sql}", {"query.sql": BOTH}, {}, True),
        ("task: {name: sql}\ncron: '@daily'", {"query.sql": BOTH}, {}, True),
        ("task: {name: sql}\nwindow: 1d", {"query.sql": BOTH}, {}, False),
        ("task: {name: sql}", {"query.sql": "day < '{{ .DEND }}'"}, {}, False),
        ("task: {name: sql}", {"query.sql": f"-- {BOTH}"}, {}, False),
        ("run: load $DSTART ${DEND}", {}, {}, True),
        ("run: load ${START_DATE:-a} ${END_DATE:-b}", {}, {}, False),
        ("run: sh load.sh", {}, {"load.sh": "load $DSTART $DEND"}, True),
        ("run: sh other.sh", {}, {"load.sh": "load $DSTART $DEND"}, False),
        (FUNCTION, {}, {"jobs.py": "def load(run): print(run.start, run.end)"}, True),
        (FUNCTION, {}, {"jobs.py": "def load(run): print(run.days)"}, False),
        (FUNCTION, {}, {"jobs.py": "def load(run): print(run.days)\ndef other(run): print(run.end)"}, False),
    ],
)
def test_only_reading_both_ends_of_an_empty_window_is_rejected(keys, assets, files, is_rejected):
    bundle = bundle_of(parse_job(HEAD + keys, "job.yaml").job)
    archives = [pack({path: text.encode()}, set())[0] for path, text in files.items()]
    problems = empty_window_problems(bundle, {path: text.encode() for path, text in assets.items()}, archives)
    assert [problem.check for problem in problems] == ["empty_window"] * is_rejected
    relevant = archives if any(map(mentions_window, archives)) else []
    assert empty_window_problems(bundle, {path: text.encode() for path, text in assets.items()}, relevant) == problems


@pytest.mark.parametrize(("scheduler", "keys"), [("external", ["task.window.shift_by"]), ("prime", [])])
def test_a_window_key_that_optimus_ignores_is_rejected_while_it_runs_the_job(scheduler, keys):
    parents = [("this.yaml", "task: {window: {size: 1d, shift_by: -1d}}")]
    parsed = parse_job(f"{HEAD}run: x\ntask: {{window: {{location: CET}}}}", "job.yaml", parents)
    problems = inherited_window_problems(bundle_of(parsed.job, scheduler=scheduler), "job.yaml", parsed.positions)
    assert [problem.key for problem in problems] == keys
