"""The reader of `environments.yaml`: where tests run, and with which values."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from agent.jobspec.errors import Problem
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.yaml_document import Problems, compose
from agent.project.folder import Folder
from agent.testing.case import Case, Secret
from agent.testing.case_reader import read_secrets

ENVIRONMENTS_FILE: Final = "environments.yaml"
DEFAULT: Final = "test"
ALLOWED: Final = "allowed"
_ALLOWED: Final = re.compile(ALLOWED)


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """Where tests run, and values for all of them.

    Attributes:
        host: the address of a cluster, or several with commas; "" = an agent that the command starts.
        executor: what runs all instances there instead of their own executors; "" = their own.
        tests_allowed: whether tests may run on the host.
    """

    name: str = DEFAULT
    host: str = ""
    executor: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, Secret] = field(default_factory=dict, repr=False)
    tests_allowed: bool = False

    def applied_to(self, case: Case) -> Case:
        """Return a test with the values of this environment. Those of the test take precedence.

        A test that names another environment is skipped.
        """
        values = case.with_
        if values.environment not in ("", self.name):
            return replace(case, skip=case.skip or f"it is for `--environment {values.environment}`")
        variables, secrets = {**self.variables, **values.variables}, {**self.secrets, **values.secrets}
        return replace(case, with_=replace(values, variables=variables, secrets=secrets))


def read_environments(folder: Folder) -> tuple[dict[str, Environment], tuple[Problem, ...]]:
    """Return the environments of a project by name, and the problems of their file. Without a file there are none."""
    file = folder.root / ENVIRONMENTS_FILE
    if not file.is_file():
        return {}, ()
    problems = Problems()
    root = compose(folder.read(file), ENVIRONMENTS_FILE, problems)
    reader = Reader.of_document(root, ENVIRONMENTS_FILE, Reading(problems))
    found = {name: read_environment(name, reader.child(name)) for name in reader.names() if not name.startswith("x-")}
    reader.close()
    return found, problems.listed()


def read_environment(name: str, reader: Reader) -> Environment:
    """Read the keys of one environment."""
    environment = Environment(
        name=name,
        host=reader.string("host", ""),
        executor=reader.string("executor", ""),
        variables=reader.string_map("variables"),
        secrets=read_secrets(reader.child("secrets")),
        tests_allowed=reader.string("tests", "", pattern=_ALLOWED, expected=ALLOWED) == ALLOWED,
    )
    if environment.host and environment.executor:
        reader.problem("executor", "is for an agent that the command starts; the agents at `host` have their own")
    reader.close()
    return environment
