"""A command among the dependencies of a job: an instance that is rendered and checked as a hook is."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, Place, before, encode, plan, spec_of, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import COMMANDS_MAX, check_job
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import CommandDependencySpec, DependencyType, OnFailure
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.render.launch import launch
from agent.jobspec.template_lookups import Masked
from agent.migrations.blobs import load_bundle

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
JOB = """
version: 3
name: rates
owner: o
task: {name: shell, config: {SCRIPT: "true"}, window: {size: 1d}}
hooks:
  - {name: container, hooktype: setup, config: {IMAGE: i}}
dependencies:
  - command:
      name: export-there
      run: test -e /data/{{ .DSTART | Date }}.csv
      every: 5m
    timeout: 6h
    on_failure: skip
"""


def bundle(text: str = JOB) -> Bundle:
    job = parse_job(text, "job.yaml").job
    assert job is not None
    return Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))


def compiled(made: Bundle, **secrets: str) -> Compiled:
    return compile_instance(made, "export-there", scheduled_at=AT, started_at=AT, secrets=secrets, assets={})


def test_it_is_read_and_written_and_survives_json() -> None:
    made = bundle()
    (dependency,) = made.job.dependencies
    assert dependency.command == CommandDependencySpec(
        name="export-there", run="test -e /data/{{ .DSTART | Date }}.csv", every_s=300.0
    )
    assert (dependency.type, dependency.on_failure, dependency.timeout_s) == (
        DependencyType.EXTRA,
        OnFailure.SKIP,
        6 * 3600.0,
    )
    assert parse_job(dump_job(made.job), "job.yaml").job == made.job
    assert load_bundle(encode(made)) == made


def test_it_is_an_instance_that_comes_first_and_has_no_outputs_for_others() -> None:
    planned = plan(bundle())
    assert [(one.name, one.place, one.executor) for one in planned] == [
        ("export-there", Place.SENSOR, "process"),
        ("container", Place.SETUP, "docker"),
        ("shell", Place.TASK, "process"),
    ]
    assert before(planned, "export-there") == frozenset()
    assert before(planned, "shell") == {"container"}


def test_its_text_is_rendered_for_the_run_and_never_becomes_an_argument() -> None:
    made = bundle()
    found = compiled(made)
    assert found.environment["SCRIPT"] == "test -e /data/2026-03-01.csv"
    argv = launch(made, "export-there", found.environment, "process").argv
    assert "SCRIPT" in argv[-1]
    assert "/data" not in " ".join(argv)
    secret = compiled(bundle(JOB.replace("test -e", "PGPASSWORD={{ .secret.PG }} psql")), PG="t0p")
    assert "t0p" in secret.secrets["SCRIPT"]


@pytest.mark.parametrize("run", ["test -e {{ .DSTRT }}", "test -e {{ .secret.MISSING }}"])
def test_a_mistake_in_it_is_told_with_its_key_before_anything_runs(run: str) -> None:
    made = bundle(JOB.replace("test -e /data/{{ .DSTART | Date }}.csv", run))
    trial = try_bundle(made, at=AT, secrets=Masked(frozenset()), assets={}, executor=lambda one: one.executor)
    assert [problem.key for problem in (*trial.problems, *trial.missing)] == ["dependencies[0].command.run"]


def test_its_name_is_free_and_a_job_has_few_of_them() -> None:
    more = "".join(f"  - command: {{name: c{number}, run: a}}\n" for number in range(COMMANDS_MAX))
    text = JOB.replace("export-there", "container") + more + "  - command: {name: c1, run: b}\n"
    job = parse_job(text, "job.yaml").job
    assert job is not None
    keys = [problem.key for problem in check_job(job, {}, "job.yaml")]
    assert sorted(keys) == [
        "dependencies",
        "dependencies[0].command.name",
        f"dependencies[{COMMANDS_MAX + 1}].command.name",
    ]


def test_an_unknown_instance_is_none() -> None:
    with pytest.raises(KeyError):
        spec_of(bundle().job, "other")
