"""Memory requests and limits: those of steps, and the warning about a missing unit."""

import json

import pytest

from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.memory import largest_request, memory_limit, memory_request

TINY = ["4096", "1023Ki", "1M"]


@pytest.mark.parametrize("size", [*TINY, "0", "1Mi", "1048576", "4Gi", pytest.param(f"'{'9' * 400}'", id="huge")])
def test_only_a_request_below_1mi_gets_a_warning(size):
    text = "version: 3\nname: load\nowner: me\ntask: {name: shell, config: {SCRIPT: ls}}\n"
    job = parse_job(f"{text}metadata: {{resource: {{request: {{memory: {size}}}}}}}", "job.yaml").job
    found = [(problem.key, problem.severity) for problem in check_job(job, {}, "job.yaml")]
    assert found == [("metadata.resource.request.memory", Severity.WARNING)] * (size in TINY)


def with_steps(request="", limit="", **steps):
    metadata = {"resource": {"request": {"memory": request}, "limit": {"memory": limit}}}
    steps = {name: {"task": "shell", "config": {"SCRIPT": "ls"}, **keys} for name, keys in steps.items()}
    text = json.dumps({"version": 3, "name": "load", "owner": "me", "metadata": metadata, "steps": steps})
    return parse_job(text, "job.yaml").job


def test_a_step_overrides_the_request_and_the_limit_of_its_job():
    job = with_steps("512Mi", "2Gi", a={}, b={"memory": "4Gi", "memory_limit": "8Gi"}, c={"memory": "0"})
    sizes = [(memory_request(job, step), memory_limit(job, step)) for step in job.steps]
    assert sizes == [("512Mi", "2Gi"), ("4Gi", "8Gi"), ("0", "2Gi")]
    assert (largest_request(job), check_job(job, {}, "job.yaml")) == ("4Gi", ())


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ({"memory": "4Gi"}, ("steps.a.memory", Severity.ERROR)),
        ({"memory_limit": "256Mi"}, ("steps.a.memory_limit", Severity.ERROR)),
        ({"memory": 512}, ("steps.a.memory", Severity.WARNING)),
        ({"memory": 0, "memory_limit": 512}, ("steps.a.memory_limit", Severity.WARNING)),
    ],
)
def test_a_step_must_fit_its_limit(step, expected):
    problems = check_job(with_steps("512Mi", "2Gi", a=step), {}, "job.yaml")
    assert [(problem.key, problem.severity) for problem in problems] == [expected]


def test_the_sizes_of_a_step_are_stored_as_kubernetes_spells_them():
    (step,) = with_steps(a={"memory": "2 GiB", "memory_limit": "4GB"}).steps
    assert (step.memory, step.memory_limit) == ("2Gi", "4G")
