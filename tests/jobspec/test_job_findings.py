"""`findings_of` runs all checks of one job, with whatever its caller knows about the surroundings."""

from __future__ import annotations

import json
from dataclasses import replace

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.job_findings import DryRun, JobSource, Surroundings, findings_of
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.file_archive import pack
from agent.jobspec.files.job import parse_job
from agent.jobspec.limits import ASSET_BYTES_MAX
from agent.jobspec.template_lookups import Masked
from tests.jobspec.specs import AT

ERROR, WARNING = Severity.ERROR, Severity.WARNING


def bundle_of(job, assets):
    plugins = used_plugins(job, {})
    return Bundle(job=job, project="p", namespace="n", plugins=plugins, assets=dict.fromkeys(assets, ""))


DRY_RUN = DryRun(bundle_of=bundle_of, now=AT)
OFFLINE = Surroundings(plugins={}, dry_run=DRY_RUN)


def source(script="true", plugin="shell", **keys):
    job = {"version": 3, "name": "load", "owner": "me", "task": {"name": plugin, "config": {"SCRIPT": script}}}
    return JobSource("job.yaml", parse_job(json.dumps(job | keys, indent=1), "job.yaml"), {}, {}, ())


def found(job, surroundings=OFFLINE):
    return [(problem.key, problem.severity) for problem in findings_of(job, surroundings).problems]


def test_the_problems_of_parsing_and_rendering_come_in_the_order_of_the_file():
    job = source("{{ .nothing }}", behavior={"catch_up": "perhaps"})
    assert found(job) == [("task.config.SCRIPT", ERROR), ("behavior.catch_up", ERROR)]


def test_a_job_outside_a_project_is_not_checked_against_plugins():
    job = source(plugin="nothing")
    assert (found(job), found(job, None)) == ([("task.name", ERROR)], [])


def test_a_job_with_a_plugin_that_may_exist_is_not_rendered():
    assert found(source("{{ .nothing }}", plugin="theirs"), replace(OFFLINE, unseen_plugins={"theirs"})) == []


def test_assets_are_checked_even_if_the_text_is_no_job():
    job = JobSource("job.yaml", parse_job("[", "job.yaml"), {"large": b"a" * (ASSET_BYTES_MAX + 1)}, {}, ())
    assert found(job) == [("", ERROR), ("assets", ERROR)]


def test_a_named_check_does_not_reject_a_job_that_is_only_run():
    job = source(env={"TARGET": "${HOME}/out"})
    assert found(job) == [("env.TARGET", ERROR)]
    assert found(job, replace(OFFLINE, dry_run=None)) == [("env.TARGET", WARNING)]


def test_a_file_cannot_have_the_name_of_an_asset():
    _archive, listing = pack({"a.txt": b"a"}, set())
    job = source(files=["a.txt"])._replace(listings={"a.txt": listing})
    assert (found(job), found(job._replace(assets={"a.txt": b"b"}))) == ([], [("files", ERROR)])


def test_scripts_are_not_searched_for_mistakes_while_some_files_are_missing():
    job = source("git log")
    assert [severity for _key, severity in found(job)] == [WARNING]
    assert found(job._replace(listings=None)) == []


def test_a_cluster_adds_its_own_problems_and_warns_about_missing_secrets():
    objection = Problem("", 1, 1, "name", "the policy forbids it")
    dry_run = replace(DRY_RUN, secrets=Masked(frozenset()), check_cluster=lambda *_job: [objection])
    job = source(env={"TOKEN": "{{ .secret.TOKEN }}"})
    assert found(job) == []
    assert found(job, replace(OFFLINE, dry_run=dry_run)) == [("name", ERROR), ("env.TOKEN", WARNING)]
