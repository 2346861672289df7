"""Jobs for the tests of migrations."""

import json
from dataclasses import replace

import msgspec

from agent.jobspec import bundle as bundles
from agent.jobspec.files.job import parse_job
from agent.jobspec.jobspec import Overlap
from agent.migrations.blobs import load_bundle
from agent.plugins import shipped

SQL = {"task": {"name": "sql", "config": {"URL": "sqlite://", "QUERY": "SELECT 1"}}}


def parsed(keys):
    result = parse_job(json.dumps({"version": 3, "name": "load", "owner": "me", **keys}), "job.yaml")
    assert result.job is not None, result.problems
    return result.job


def stored(keys, *, lacking=("edition", "level"), **behavior):
    """Return the bundle of a job whose blob lacks these tags. behavior: what the earlier release parsed."""
    job = parsed(keys)
    if job.behavior.overlap is Overlap.LATEST:  # no earlier release had it
        behavior = {"overlap": None} | behavior
    job = replace(job, behavior=replace(job.behavior, **behavior))
    files = dict.fromkeys(job.files or (), "0" * 64) or msgspec.UNSET
    bundle = bundles.Bundle(
        job=job, project="p", namespace="n", plugins=bundles.used_plugins(job, shipped()), files=files
    )
    blob = json.loads(bundles.encode(bundle))
    for tag in lacking:
        del blob["job"][tag]
    return load_bundle(json.dumps(blob).encode())
