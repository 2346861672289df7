"""The environments of a project (`environments.yaml`): each has its cluster, variables and secrets."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from agent.jobspec.bundle import with_upper_case
from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.files.project import ProjectConfig
from agent.jobspec.files.unexpanded import plain_values, warn_of_unexpanded
from agent.jobspec.yaml_document import MappingNode, Problems, compose
from agent.project.folder import Folder
from agent.project.layout import ENVIRONMENTS_FILE

TEST: Final = "test"  # the default of `prime test`
DEV: Final = "dev"  # the default of `prime dev`
ALLOWED: Final = "allowed"
_ALLOWED: Final = re.compile(ALLOWED)


@dataclass(frozen=True, slots=True)
class EnvironmentVariable:
    """A secret that the command reads from its own environment."""

    name: str


Secret = str | EnvironmentVariable


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """A place where the project runs, with its values.

    Attributes:
        host: the address of a cluster, or several with commas; "" = the file names none.
        executor: what runs all instances of local commands instead of their own executors; "" = their own.
        places: where the file sets each variable.
        secrets: for tests and `job exec`. No apply stores them.
        tests_allowed: whether tests may run on the host.
        schedules: whether jobs start by themselves, and send notifications.
    """

    name: str = TEST
    host: str = ""
    executor: str = ""
    variables: Mapping[str, str] = field(default_factory=dict)
    places: Mapping[str, Position] = field(default_factory=dict, repr=False, compare=False)
    secrets: Mapping[str, Secret] = field(default_factory=dict, repr=False)
    tests_allowed: bool = False
    schedules: bool = True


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
    variables = plain_values(reader, "variables")
    environment = Environment(
        name=name,
        host=reader.string("host", ""),
        executor=reader.string("executor", ""),
        variables=variables,
        places={key: reader.child("variables").position(key) for key in variables},
        secrets=read_secrets(reader.child("secrets")),
        tests_allowed=reader.string("tests", "", pattern=_ALLOWED, expected=ALLOWED) == ALLOWED,
        schedules=reader.boolean("schedules", default=True),
    )
    warn_of_unexpanded(reader, {"host": environment.host})
    texts = {name: secret for name, secret in environment.secrets.items() if isinstance(secret, str)}
    warn_of_unexpanded(reader.child("secrets"), texts, "write {env: NAME} to read an environment variable")
    if environment.host and environment.executor:
        reader.problem("executor", "only applies to agents that the CLI starts; agents at `host` use their own")
    reader.close()
    return environment


def read_secrets(reader: Reader) -> dict[str, Secret]:
    """Return secrets by name. Each is a text, or the name of an environment variable."""
    secrets: dict[str, Secret] = {}
    for name in reader.names():
        if not isinstance(reader.find(name), MappingNode):
            is_empty = reader.is_blank(name) and not reader.string(name, "")
            secrets[name] = "" if is_empty else reader.required(name, "a string, or {env: NAME}")
            continue
        variable = reader.child(name)
        secrets[name] = EnvironmentVariable(variable.required("env", "an environment variable name"))
        variable.close()
    return secrets


def enter(folder: Folder, environment: Environment) -> None:
    """Give a folder the variables of an environment, for all that is then checked, rendered or applied."""
    folder.project = _with_variables(folder.valid_project, environment.variables)
    folder.environment = environment.name
    folder.has_schedules = environment.schedules


def _with_variables(project: ProjectConfig, variables: Mapping[str, str]) -> ProjectConfig:
    """Return a project in which these variables win over its own and those of its namespaces, in any letter case."""
    named = with_upper_case(variables)

    def replacing(names: Iterable[str]) -> dict[str, str]:
        return {name: named.get(name, named[name.upper()]) for name in names if name.upper() in named}

    names = [*project.config, *project.variables, *(name for one in project.namespaces for name in one.config)]
    namespaces = (replace(one, variables=one.variables | replacing(one.variables)) for one in project.namespaces)
    return replace(
        project, variables={**project.variables, **replacing(names), **variables}, namespaces=tuple(namespaces)
    )
