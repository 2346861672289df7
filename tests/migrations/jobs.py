"""Jobs for the tests of migrations."""

import json

from agent.jobspec.files.job import parse_job


def parsed(keys):
    result = parse_job(json.dumps({"version": 3, "name": "load", "owner": "me", **keys}), "job.yaml")
    assert result.job is not None, result.problems
    return result.job
