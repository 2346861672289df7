"""The rows of what users apply (projects, jobs, plugins, secrets), and the roles of users."""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow, Row
from agent.util.stamps import Stamp

SECRET_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,99}")
SECRET_BYTES_MAX: Final = 64 * 1024
_TEST_NAME: Final = re.compile(r"(.+)\.t-[0-9a-z]{8}")


class Namespace(FrozenRow, frozen=True):
    """A namespace of a project. Its values override those of the project."""

    config: dict[str, str] = {}
    variables: dict[str, str] = {}


class PoolSize(FrozenRow, frozen=True):
    """The number of slots that an operator has given a pool, when and why."""

    slots: Count
    at_ms: int
    who: str
    why: str = ""


class Project(Row):
    """The content of a project's optimus.yaml.

    Attributes:
        presets: {name: window fields}.
        pools: {name: slots}, from `config`.
        sizes: of pools that an operator has set. They apply in place of `pools`, until they are reset.
        until_ms: of a project for tests (`projects_for_tests.py`): when it is deleted; 0 = it is an ordinary one.
        runs: the runs that a project for tests has had.
        owner: the principal that has created a project for tests, if it has no grant for the whole tested project.
        team: the scope of that creator's grant, for the limit of tests; "" = the whole cluster.
    """

    config: dict[str, str] = {}
    variables: dict[str, str] = {}
    presets: dict[str, dict[str, str]] = {}
    namespaces: dict[str, Namespace] = {}
    pools: dict[str, Count] = {}
    sizes: dict[str, PoolSize] = {}
    until_ms: Count = 0
    runs: list[str] = []
    owner: str = ""
    team: str = ""

    @property
    def for_tests(self) -> bool:
        """Whether it is a project for tests."""
        return self.until_ms > 0

    @property
    def slots(self) -> dict[str, int]:
        """The slots of each pool that apply now."""
        return {**self.pools, **{name: size.slots for name, size in self.sizes.items()}}


class DependencyKind(StrEnum):
    """The kinds of dependencies of a job."""

    JOB = "job"
    HTTP = "http"
    COMMAND = "command"


class Dependency(FrozenRow, frozen=True):
    """One dependency of a job.

    Attributes:
        project, name: the job it depends on; other dependencies have only a name.
    """

    kind: DependencyKind
    project: str
    name: str


class Job(FrozenRow, frozen=True):
    """An applied job.

    Attributes:
        spec: hash of the blob with the JobSpec and the hashes of its assets. Most other fields are for listings.
        dependencies: those of its spec, to find circles whenever jobs are applied (`dependencies.py`).
        verdict: the result of its checks, which only the service reads (`unchanged_jobs.py`); empty = there is none.
        family, partition: of a member, its family's name and its key. It shares `spec` with the family.
        keep: that of its spec, to find the other jobs that save a path.
        source: hash of the blob with its files, for a rollback; "" = they are unknown.
        deployment: the one that stored this version; None = it was not recorded.
        former_names: each with the time until which it had it, for its earlier runs. Even a job without ticks has them.
        has_entries: entries of its `cron` set params, so its runs differ, and no job waits for it.
    """

    namespace: str
    spec: str
    owner: str
    description: str
    interval: str
    task: str
    updated_at_ms: int
    dependencies: tuple[Dependency, ...] = ()
    verdict: bytes = b""
    family: str = ""
    partition: str = ""
    keep: tuple[str, ...] = ()
    source: str = ""
    deployment: Stamp | None = None
    former_names: tuple[tuple[str, int], ...] = ()
    has_entries: bool = False

    @property
    def can_be_awaited(self) -> bool:
        """Whether the jobs that read its tables wait for its ticks."""
        return bool(self.interval) and not self.has_entries


class TableRead(FrozenRow, frozen=True):
    """A resource that a job reads, with the rules of its dialect for finding the writers (`writers.py`).

    Attributes:
        name: it can have the marks of `util/table_names.py`.
        any_case: whether letter case makes no difference.
        partitions: whether `$` begins the name of a part of a table.
        spelled: words that a writer's name must have in this letter case nevertheless.
    """

    name: str
    any_case: bool = False
    partitions: bool = False
    spelled: tuple[str, ...] = ()


class JobResources(FrozenRow, frozen=True):
    """What an applied job reads and writes. It connects jobs (`job_graph.py`).

    Attributes:
        destination: the name of the resource that it writes, "" if unknown.
        sources: the names of the resources that it reads. They are compared with `destination` as texts.
        destinations: what it writes for all values of `for_each`; () = just `destination`.
        reads: what it reads for all values. They are compared with `destinations` by their rules.
    """

    destination: str = ""
    sources: tuple[str, ...] = ()
    destinations: tuple[str, ...] = ()
    reads: tuple[TableRead, ...] = ()

    def at_level(self, level: int) -> JobResources:
        """Return the row as a table of a feature level stores it. The released rules need that for old logs."""
        return self if level >= 4 else JobResources(self.destination, self.sources)


class Plugin(FrozenRow, frozen=True):
    """The YAML of a plugin, as its author wrote it."""

    yaml: str
    updated_at_ms: int


class Secret(FrozenRow, frozen=True):
    """An encrypted value. The keyring of each agent can decrypt it, the table cannot.

    key: of the Variable of Airflow that was imported or written into it. Several keys have the same secret.
    job: the DAG whose task has written it; "" = a user has, or it is not known.
    """

    ciphertext: bytes
    updated_at_ms: int
    key: str = ""
    job: str = ""


class Role(StrEnum):
    """What a grant allows in its scope. Each role includes those before it."""

    VIEWER = "viewer"  # read
    OPERATOR = "operator"  # also start, stop and repair runs of applied jobs
    USER = "user"  # also change projects, jobs and secrets, and so run any code
    ADMIN = "admin"  # also change the cluster and its tokens


def secret_key(project: str, namespace: str, name: str) -> str:
    """Return the key of a secret in the table. namespace "" = for the whole project."""
    return f"{project}/{namespace}/{name}"


def tested_project(name: str) -> str:
    """Return the project whose test has a project of this name, "" if the name is not that of a test."""
    found = _TEST_NAME.fullmatch(name)
    return found[1] if found is not None else ""
