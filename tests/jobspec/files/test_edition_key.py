"""The `edition` key, which has no effect, the format tag of the same name, and the `allow` key."""

from __future__ import annotations

import json

import msgspec
import pytest

from agent.jobspec.files.job import dump_job, parse_job

JOB = "version: 3\nname: job\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n"


def parsed(own, *inherited):
    return parse_job(JOB + own, "job.yaml", [(f"{depth}/this.yaml", text) for depth, text in enumerate(inherited)])


def stored(job):
    return json.loads(msgspec.json.encode(job))


def test_every_job_is_stored_with_the_format_tag():
    assert stored(parsed("").job)["edition"] == "2027"


@pytest.mark.parametrize("texts", [["edition: 2027"], ["edition: '2027'"], ["edition:"], ["", "edition: 2027"]])
def test_edition_2027_has_no_effect(texts):
    read = parsed(*texts)
    assert (read.job, read.problems) == (parsed("").job, ())


@pytest.mark.parametrize(("texts", "file"), [(["edition: none"], "job.yaml"), (["", "edition: none"], "0/this.yaml")])
def test_edition_none_is_rejected_with_the_upgrade_step(texts, file):
    read = parsed(*texts)
    (problem,) = read.problems
    assert (read.job, problem.file, problem.key) == (None, file, "edition")
    assert "#!/bin/sh" in problem.hint


@pytest.mark.parametrize("written", ["2031", "2026", "latest", "[2027]"])
def test_any_other_edition_is_rejected(written):
    read = parsed(f"edition: {written}")
    assert (read.job, [problem.key for problem in read.problems]) == (None, ["edition"])


def test_allow_adds_to_the_inherited_names_unless_it_is_empty():
    assert parsed("allow: [unquoted]", "allow: [lost_ticks, unquoted]").job.allow == ("unquoted", "lost_ticks")
    assert parsed("allow: []", "allow: [unquoted]").job.allow is msgspec.UNSET


def test_a_dump_has_allow_but_no_edition():
    job = parsed("edition: 2027\nallow: [unquoted]").job
    assert "edition" not in dump_job(job)
    assert parse_job(dump_job(job), "job.yaml").job == job
