"""The types of a test, as `agent.testing.case_reader` reads them from a `*.test.yaml`."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import StrEnum
from typing import Any, Final

from agent.jobspec.errors import Code, Position, Problem, Severity
from agent.jobspec.yaml_document import Node, Scalar
from agent.project.environments import Secret

TIMEOUT_S: Final = 120.0
ALL: Final = "all"
HTTP: Final = "http:"
FILE: Final = "file:"
_FOLDER: Final = re.compile(r"\{\{-?\s*\.test\.dir\s*-?\}\}")


class Scope(StrEnum):
    """Which jobs a test runs."""

    NONE = "none"  # the job is compiled, and nothing runs
    JOB = "job"
    UPSTREAM = "upstream"
    DOWNSTREAM = "downstream"
    PIPELINE = "pipeline"


class World(StrEnum):
    """How an instance or a dependency behaves that has no result in the test."""

    REAL = "real"
    MET = "met"  # of a dependency: an HTTP request or a command
    FAILS = "fails"


@dataclass(frozen=True, slots=True)
class Address:
    """The subject of a line in `given` or `expect`.

    Attributes:
        job: its name, "" for all jobs of the test.
        name: an instance, `http:NAME` or `file:PATH`; "" for the run of the job.
    """

    job: str
    name: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.job, self.name))) or ALL


@dataclass(frozen=True, slots=True, kw_only=True)
class With:
    """Values of one test, over those of job and project. files: texts by their path below `.test.dir`."""

    params: Mapping[str, str] = field(default_factory=dict)
    config: Mapping[str, str] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, Secret] = field(default_factory=dict, repr=False)
    files: Mapping[str, str] = field(default_factory=dict)
    environment: str = ""
    batch: int = 0
    state: Mapping[str, Any] = field(default_factory=dict)
    partitions: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """What an attempt leaves that does not run for real. files: texts by their path below `.test.dir`."""

    exit_code: int = 0
    output: str = ""
    errors: str = ""
    outputs: Mapping[str, object] = field(default_factory=dict)
    files: Mapping[str, str] = field(default_factory=dict)
    takes_s: float = 0.0


Given = tuple[Result, ...] | World
"""A result for each attempt, of which the last repeats; or what else becomes of an instance or a dependency."""


@dataclass(frozen=True, slots=True)
class Expectation:
    """One value that a test expects.

    Attributes:
        address: None = the test as a whole.
        key: such as `state` or `window`.
        value: as written, with its place.
        label: the address as written, and the key: `/sql config`.
        is_default: it is one of the file's defaults for all tests.
    """

    address: Address | None
    key: str
    value: Node
    label: str
    is_default: bool = False

    @property
    def subject(self) -> str:
        """Its key in `expect`: the address as written, or a key of the whole test."""
        return self.label.removesuffix(f" {self.key}")

    @property
    def path(self) -> str:
        """The name for a difference, such as `/sql.config`."""
        return self.label.replace(" ", ".")

    def of_items(self, count: int) -> list[Expectation]:
        """Return the same expectation of each item of its task. Without items it is still that of the task."""
        assert self.address is not None
        job = self.address.job
        task = self.address.name
        return [
            replace(self, address=Address(job, f"{task}.{number}"), label=f"{self.subject}.{number} {self.key}")
            for number in range(count)
        ] or [self]


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One test.

    Attributes:
        file: its file, as `Folder.name` names it.
        own_given: the addresses in `given` that are not from the file's defaults, each as written.
        path: its key in the file, such as `tests[0].`.
        positions: the places of all values in the file, by their keys.
    """

    name: str
    file: str
    position: Position
    job: str
    scope: Scope
    at: datetime
    with_: With
    given: Mapping[Address, Given]
    expect: tuple[Expectation, ...]
    own_given: Mapping[Address, Scalar] = field(default_factory=dict)
    skip: str = ""
    timeout_s: float = TIMEOUT_S
    path: str = ""
    positions: Mapping[str, Position] = field(default_factory=dict, repr=False)

    def problem(self, key: str, message: str, severity: Severity = Severity.ERROR) -> Problem:
        """Return a problem at a key of this test, such as `with.params.day`, or at the nearest key above it."""
        known = key
        while known and self.path + known not in self.positions:
            known = known.rpartition(".")[0]
        position = self.positions.get(self.path + known, self.position)
        return Problem(*position, self.path + key, message, severity)


def address_of(text: str, own_job: str) -> Address:
    """Return what a text names. Whether it exists is not checked.

    own_job: the job of `/INSTANCE`.
    """
    if text == ALL:
        return Address("")
    if text.startswith((FILE, HTTP)):
        return Address("", text)
    job, _slash, name = text.partition("/")
    return Address(job or own_job, name)


def advised(message: str, code: str, name: str) -> str:
    """Return the message of a `Problem` with the advice for a test: its secrets are not those of the project."""
    if code == Code.NO_SECRET:
        return f"there is no secret {name} in this test; add it to with.secrets"
    return message


def in_folder(text: str, folder: str) -> str:
    """Return a text of a test with the path of the test's own folder for `{{ .test.dir }}`."""
    return _FOLDER.sub(lambda _found: folder, text) if "{{" in text else text


def with_texts(value: Any, change: Callable[[str], str]) -> Any:
    """Return a value of JSON in which each text is changed. Keys stay."""
    if isinstance(value, Mapping):
        return {name: with_texts(inner, change) for name, inner in value.items()}
    if isinstance(value, list):
        return [with_texts(inner, change) for inner in value]
    return change(value) if isinstance(value, str) else value
