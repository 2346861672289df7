"""The `edition` and `allow` keys: how a job gets them, and how they are stored."""

from __future__ import annotations

import json

import msgspec
import pytest
from agent.jobspec.editions import NO_EDITION, RULES, rules_of

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import Edition
from prime._contract import DAG_ROLE

JOB = "version: 3\nname: job\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n"


def parsed(own, *inherited):
    return parse_job(JOB + own, "job.yaml", [(f"{depth}/this.yaml", text) for depth, text in enumerate(inherited)])


def test_a_job_without_the_keys_is_stored_without_them():
    job = parsed("").job
    assert rules_of(job) == NO_EDITION
    assert not {"edition", "allow"} & json.loads(msgspec.json.encode(job)).keys()


def test_every_edition_has_rules():
    assert list(RULES) == list(Edition)


@pytest.mark.parametrize(
    ("own", "inherited", "has_edition"),
    [
        ("edition: 2027", (), True),
        ("edition: '2027'", (), True),
        ("", ("edition: 2027",), True),
        ("edition:", ("edition: 2027",), True),
        ("edition: 2027", ("edition: none",), True),
        ("edition: none", ("edition: 2027",), False),
        ("", ("edition: none", "edition: 2027"), False),
    ],
)
def test_the_nearest_edition_applies(own, inherited, has_edition):
    read = parsed(own, *inherited)
    assert not read.problems
    assert rules_of(read.job) == (RULES[Edition.E2027] if has_edition else NO_EDITION)


def test_opting_out_gives_the_same_job_as_no_edition():
    assert parsed("edition: none", "edition: 2027").job == parsed("").job


@pytest.mark.parametrize(("written", "suggests_upgrade"), [("2031", True), ("2026", False), ("latest", False)])
def test_an_unknown_edition_is_rejected(written, suggests_upgrade):
    read = parsed(f"edition: {written}")
    (problem,) = read.problems
    assert (read.job, problem.key) == (None, "edition")
    assert bool(problem.hint) is suggests_upgrade


def test_allow_adds_to_the_inherited_names_unless_it_is_empty():
    assert parsed("allow: [unquoted]", "allow: [lost_ticks, unquoted]").job.allow == ("unquoted", "lost_ticks")
    assert parsed("allow: []", "allow: [unquoted]").job.allow is msgspec.UNSET


def test_a_dump_writes_the_keys_as_people_do():
    job = parsed("edition: 2027\nallow: [unquoted]").job
    assert "edition: 2027\n" in dump_job(job)
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize("role", ["task load", "deadline", "partitions", "publish"])
def test_a_dag_and_the_jobs_beside_it_get_no_edition(role):
    steps = {"load": {"task": "airflow", "config": {DAG_ROLE: role}}}
    text = json.dumps({"version": 3, "name": "job", "owner": "me", "steps": steps})
    job = parse_job(text, "job.yaml", [("this.yaml", "edition: 2027")]).job
    assert job is not None
    assert job == parse_job(text, "job.yaml").job
