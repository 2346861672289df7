"""The check of a request's params, and its refusal."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from agent.errors import Refusal
from agent.jobspec.errors import Code, Problem
from agent.jobspec.files import params
from agent.jobspec.files.params import Value
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import has_argument

NOT_A_PARAM: Final = (
    "this argument's annotation declares no param; prime supports str, int, float, bool, date, "
    "datetime, a Literal or Enum, a list of one of these, and prime.File"
)


def checked_params(job: JobSpec, given: Mapping[str, object]) -> dict[str, Value]:
    """Return the values of all the job's parameters. Raises Refusal("params_invalid") with all errors."""
    values, errors = params.values(job.params, given)
    for name in errors.keys() - job.params.keys():
        if has_argument(job, {"param": "any"}, name):
            errors[name] += f"; {NOT_A_PARAM}"
    if errors:
        raise invalid_params(errors, omitted=errors.keys() - given.keys())
    return values


def invalid_params(errors: Mapping[str, str], omitted: Container[str] = ()) -> Refusal:
    """Return the refusal for some messages by param. omitted: the required params that the request lacks."""
    problems = []
    for name, message in errors.items():
        problem = Problem("", 0, 0, f"params.{name}", message)
        problems.append(replace(problem, code=Code.NO_PARAM, name=name) if name in omitted else problem)
    text = "; ".join(f"{problem.key}: {problem.message}" for problem in problems)
    return Refusal("params_invalid", text, 422, problems=problems)


@contextmanager
def needing_defaults(project: str, job: str) -> Iterator[None]:
    """Correct the advice about the required params of a pipeline's other job, which a request must name."""
    try:
        yield
    except Refusal as refusal:
        if refusal.code != "params_invalid":
            raise
        advice = f"the request names none for it; add --param {job}:NAME=VALUE"
        text = f"{job} requires this param, but {advice}"
        problems = [replace(problem, message=text) for problem in refusal.problems]
        detail = f"job {project}/{job}: {', '.join(problem.key for problem in problems)}: {text}"
        raise Refusal(refusal.code, detail, refusal.status, problems=problems) from refusal
