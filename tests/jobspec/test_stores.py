"""The warning about a store that ends with its task."""

import pytest

from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import parse_job

RELATIVE = ["values", "./values", "file://values", "s3:/lake"]


@pytest.mark.parametrize(
    "store", [*RELATIVE, "/mnt/values", "file:///mnt", "~/values", "s3://lake", "{{ .proj.LAKE }}"]
)
def test_only_a_relative_store_gets_a_warning(store):
    text = f"version: 3\nname: load\nowner: me\ntask: {{name: shell, config: {{SCRIPT: ls, PRIME_STORE: '{store}'}}}}"
    problems = check_job(parse_job(text, "job.yaml").job, {}, "job.yaml")
    assert [problem.key for problem in problems] == ["task.config.PRIME_STORE"] * (store in RELATIVE)
