"""The warning about a memory request that probably lacks its unit."""

import pytest

from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job

TINY = ["4096", "1023Ki", "1M"]


@pytest.mark.parametrize("size", [*TINY, "0", "1Mi", "1048576", "4Gi", pytest.param(f"'{'9' * 400}'", id="huge")])
def test_only_a_request_below_1mi_gets_a_warning(size):
    text = "version: 3\nname: load\nowner: me\ntask: {name: shell, config: {SCRIPT: ls}}\n"
    job = parse_job(f"{text}metadata: {{resource: {{request: {{memory: {size}}}}}}}", "job.yaml").job
    found = [(problem.key, problem.severity) for problem in check_job(job, {}, "job.yaml")]
    assert found == [("metadata.resource.request.memory", Severity.WARNING)] * (size in TINY)
