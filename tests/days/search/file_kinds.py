"""A job as each kind of file defines it, without the keys that a user need not know."""

from __future__ import annotations

import copy
import json
from typing import Any

import prime
from agent.jobspec.yaml_document import Problems, compose
from agent.project.inline_jobs import read_inline_jobs
from agent.project.keyword_jobs import KeywordJob
from prime._specs import spec_of

_KEYWORDS = {"interval": "cron", "start_date": "start", "after": "after"}


def file_of(spec: dict[str, Any], kind: str) -> dict[str, Any]:
    """Return a job as the CLI sends it. kind: one of `stories.FILES`, or "" for the job.yaml with all its keys."""
    name = spec["name"]
    file = {"path": f"{name}/job.yaml", "yaml": json.dumps(spec)}
    if not kind:
        return file
    spec = copy.deepcopy(spec)
    if not spec.get("inputs") or "window" in _with_window(spec):  # the CLI gives a cursor's readers `needs_ticks`
        spec["behavior"].pop("needs_ticks", None)
    spec["behavior"].pop("max_active_runs", None)
    if kind == "job.yaml":
        return file | {"yaml": json.dumps(spec)}
    if kind == "this.yaml":
        inherited = {"behavior": spec.pop("behavior")}
        if window := _with_window(spec).pop("window", None):
            inherited["task"] = {"window": window}
        return file | {"yaml": json.dumps(spec), "parents": [{"path": "this.yaml", "yaml": json.dumps(inherited)}]}
    keywords = _keywords(spec)
    return file | {"yaml": _inline(name, keywords) if kind == "prime.yaml" else _from_python(name, keywords)}


def _with_window(spec: dict[str, Any]) -> dict[str, Any]:
    return spec.get("task", spec)


def _keywords(spec: dict[str, Any]) -> dict[str, Any]:
    keys = {key: value for key, value in spec.items() if key not in ("version", "name")}
    schedule = keys.get("schedule", {})
    keys |= {keyword: schedule.pop(key) for key, keyword in _KEYWORDS.items() if key in schedule}
    if list(_with_window(keys).get("window", ())) == ["size"]:
        keys["window"] = _with_window(keys).pop("window")["size"]
    return {key: value for key, value in keys.items() if value not in ({}, [])}


def _inline(name: str, keywords: dict[str, Any]) -> str:
    document = compose(json.dumps({name: keywords}), "prime.yaml", Problems())
    jobs, problems = read_inline_jobs(document.entries)
    assert not problems, problems
    (job,) = jobs.values()
    return job.defined.text


def _from_python(name: str, keywords: dict[str, Any]) -> str:
    job = prime.spec(name, **keywords)
    prime.DEFINED.remove(job)
    return KeywordJob.of_json(spec_of(job)[0]).text
