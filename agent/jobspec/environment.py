"""The environment variables that the `env` and `secrets` keys give an instance. They are rendered like its config."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from agent.jobspec.jobspec import HookSpec, JobSpec, SensorSpec, TaskSpec

JOB_VARIABLES: Final = {"PROJECT": "PRIME_PROJECT", "NAMESPACE": "PRIME_NAMESPACE", "JOB_NAME": "PRIME_JOB"}
"""Optimus' environment variables that the tasks which run a user's code do not get, each with its replacement."""
WINDOW_DATES: Final = ("START_DATE", "END_DATE")
"""The variables that these tasks get only in a run with a window."""


class Variable(NamedTuple):
    """One entry of `env` or `secrets`.

    Attributes:
        template: gives its value.
        of_job: whether it is set at the top level of the job, rather than on one instance.
    """

    name: str
    template: str
    is_secret: bool
    of_job: bool

    def key(self, instance_path: str) -> str:
        """Return its key in the job file, such as `env.REGION` or `steps.load.secrets`."""
        key = "secrets" if self.is_secret else f"env.{self.name}"
        return key if self.of_job else f"{instance_path}.{key}"


def written_variables(level: JobSpec | TaskSpec | HookSpec) -> Iterator[Variable]:
    """Yield the entries that a job or one of its instances sets itself."""
    of_job = isinstance(level, JobSpec)
    for name, template in (level.env or {}).items():
        yield Variable(name, template, is_secret=False, of_job=of_job)
    for name in level.secrets or ():
        yield Variable(name, f"{{{{ .secret.{name} }}}}", is_secret=True, of_job=of_job)


def environment_of(job: JobSpec, spec: TaskSpec | HookSpec) -> dict[str, Variable]:
    """Return the entries that reach an instance, by name. Its config ranks first, then its own entries."""
    has_entries = job.env or job.secrets or spec.env or spec.secrets
    if not has_entries or isinstance(spec, SensorSpec):
        return {}
    variables = (*written_variables(job), *written_variables(spec))
    return {variable.name: variable for variable in variables if variable.name not in spec.config}


def written_config(job: JobSpec, spec: TaskSpec | HookSpec) -> dict[str, str]:
    """Return the templates in an instance's `config`, `env` and `secrets`, without its plugin's defaults."""
    templates = {name: variable.template for name, variable in environment_of(job, spec).items()}
    return templates | spec.config


def env_of(job: JobSpec, spec: TaskSpec | HookSpec) -> dict[str, str]:
    """Return the `env` entries that reach an instance. Unlike the names in `secrets`, they count as code."""
    return {name: variable.template for name, variable in environment_of(job, spec).items() if not variable.is_secret}
