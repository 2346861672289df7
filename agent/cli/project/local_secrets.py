"""The secrets of `prime job run --local`. They come from environments.yaml, or else from environment variables."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final

from agent.client.errors import Refused
from agent.jobspec.bundle import with_upper_case
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.errors import Code
from agent.jobspec.partitions import secret_suffix
from agent.jobspec.template_lookups import Masked
from agent.project.environments import Environment, EnvironmentVariable, Secret
from agent.project.folder import Folder
from agent.project.job_bundles import bundle_of
from agent.testing.job_index import IndexedJob, JobIndex

_NAMED: Final = re.compile(r"\.(partition_)?secret\.(\w+)")


def secret_values(index: JobIndex, jobs: Iterable[str], environment: Environment) -> dict[str, str]:
    """Return the secrets that these jobs read, omitting those without a value. No other variable becomes a secret."""
    names = {name for job in jobs for name in _names_read(index.folder, index.job(job))}
    values = {}
    for name in sorted(names):
        source = _source(name, environment)
        if isinstance(source, str):
            values[name] = source
        elif value := os.environ.get(source.name):  # CI systems pass a secret that they lack as an empty variable
            values[name] = value
    return values


def with_local_advice(error: Refused, environment: Environment) -> Refused:
    """Return a refusal that says where a local run looks for each missing secret."""
    problems = [_advised(problem, environment) for problem in error.problems]
    return Refused(error.status, error.code, error.detail, problems) if problems else error


def _advised(problem: Mapping[str, Any], environment: Environment) -> Mapping[str, Any]:
    if problem.get("code") != Code.NO_SECRET:
        return problem
    source = _source(problem["name"], environment)
    variable = source.name if isinstance(source, EnvironmentVariable) else problem["name"]
    return {
        **problem,
        "message": f"secret {problem['name']} is missing or empty",
        "hint": f'set the {variable} environment variable, or write "" in the `secrets` of environments.yaml',
    }


def _source(name: str, environment: Environment) -> Secret:
    return with_upper_case(environment.secrets).get(name, EnvironmentVariable(name))


def _names_read(folder: Folder, job: IndexedJob) -> set[str]:
    """Return the names of the secrets that a job may read.

    A trial rendering finds those of the `secrets` key and of plugins. The text is searched too, because the trial
    skips branches of templates that depend on params or on the outputs of earlier steps.
    """
    file = job.source.file
    recorder = _Recorder()
    bundle = bundle_of(folder, job.source, job.spec)
    try_bundle(bundle, at=datetime.now(UTC), secrets=recorder, assets=file.assets, executor=None)
    texts = [file.text, *(text for _path, text in file.parents)]
    texts += [data.decode(errors="replace") for data in file.assets.values()]
    suffix = secret_suffix(job.spec.partition or "")
    named = {name + suffix if of_key else name for text in texts for of_key, name in _NAMED.findall(text)}
    return recorder.names | named


class _Recorder(Masked):
    """Masked secrets that remember which names were looked up."""

    def __init__(self) -> None:
        super().__init__()
        self.names: set[str] = set()

    def __getitem__(self, name: str) -> str:
        self.names.add(name)
        return super().__getitem__(name)
