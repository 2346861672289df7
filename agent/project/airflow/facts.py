"""What the reader (`plugins/programs/airflow/reader.py`) reports about a folder of DAG files."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator
from datetime import datetime
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path, PurePosixPath
from typing import Annotated, Any, Literal

import msgspec
from msgspec.structs import replace

from agent.jobspec.files.airflow import AirflowConfig
from prime._dag_contract import job_name, step_name


class Task(msgspec.Struct, frozen=True, kw_only=True):
    """A task of a DAG.

    Attributes:
        classes: its operator, and the classes from which that inherits.
        length: of a mapped task, or one in a mapped `group`: a formula for the number of its items.
        expansions: how many of itself and its groups are mapped.
        skips: it can skip the tasks after it.
        empty: it succeeds without running.
        counts: it can decide the state of a run. Most teardowns cannot.
        setups: the setup tasks that it needs.
        backoff: the factor by which the delay grows with each retry.
        past_below: it also waits for the tasks directly after it in the previous run.
        aliases: those among its outlets. Through them it can update any asset.
        inlet_aliases: those among its inlets.
        watched: its inlets and outlets that have watchers.
        reports: it has a callback or a mail address for failures.
        mails: Airflow sends a mail when it fails.
        assets: the definitions of its inlets and outlets, for which Airflow 3 asks by name or URI.
        options: its settings that have no effect in prime.
        start_date, end_date: the first and the last logical date for which it runs, if they are not its DAG's.
        loop: the group of the loop that contains it.
        iteration, copy_of: only after `loops.unrolled`: its iteration, from 1, and its ID in Airflow.
    """

    step: str
    classes: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    rule: str = "all_success"
    length: list[Any] | None = None
    expansions: int = 0
    group: str | None = None
    skips: bool = False
    empty: bool = False
    setup: bool = False
    teardown: bool = False
    counts: bool = True
    setups: tuple[str, ...] = ()
    retries: int = 0
    delay_s: float = 300
    backoff: float = 1
    max_delay_s: float | None = None
    pool: str = ""
    priority: int = 1
    pool_slots: int = 1
    queue: str = "default"
    max_active: int = 0
    past: bool = False
    past_below: bool = False
    aliases: tuple[str, ...] = ()
    inlet_aliases: tuple[str, ...] = ()
    watched: tuple[str, ...] = ()
    at_once: int = 0
    reports: bool = False
    mails: bool = False
    inlets: tuple[str, ...] = ()
    outlets: tuple[str, ...] = ()
    assets: tuple[dict[str, Any], ...] = ()
    options: tuple[str, ...] = ()
    start_date: str = ""
    end_date: str = ""
    run_as_user: str = ""
    loop: str = ""
    iteration: int = 0
    copy_of: str = ""


class Loop(msgspec.Struct, frozen=True, kw_only=True):
    """A loop. gate: the task that decides whether it continues. terminal: the task whose result the gate gets."""

    gate: str
    terminal: str
    max_iterations: Annotated[int, msgspec.Meta(ge=1)]


class Deadline(msgspec.Struct, frozen=True, kw_only=True):
    """A deadline. reference: the name of its class. interval_s: None if it is not fixed."""

    position: int
    reference: str
    interval_s: float | None


class Watcher(msgspec.Struct, frozen=True, kw_only=True):
    """A watcher of an asset in a schedule.

    Attributes:
        asset: as in `Task.assets`. position: among that asset's watchers.
        digest: identifies the trigger's class and arguments.
        error: why the trigger cannot be serialized.
    """

    asset: dict[str, Any]
    position: int
    classpath: Annotated[str, msgspec.Meta(pattern=r"^[\w.-]+\.\w+$")] = ""
    digest: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{8}$")] = ""
    error: str = ""
    needs_shared_stream: bool = False


class Listed(msgspec.Struct, frozen=True, kw_only=True):
    """The runs of an irregular timetable. Times are seconds since the epoch.

    Attributes:
        runs: the time of each, and the start and the end of its data interval.
        final: the timetable has no later run.
        is_too_long: the most runs that a list can have end within a year.
        stray: the next run without catchup, if it is none of these.
        error: why they cannot be listed.
    """

    runs: tuple[tuple[int, int, int], ...] = ()
    final: bool = False
    is_too_long: bool = False
    stray: int | None = None
    error: str = ""


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """The timetable of a DAG.

    Attributes:
        is_own: its class is not Airflow's.
        every_s: its timedelta. None: it has none, or a relativedelta.
        size_s: the data interval of a timetable with triggers. None: a relativedelta.
        condition: if it runs `on_assets`: a URI, an alias, or `all` or `any` with conditions. None: not supported.
        partitioned: as in `DagDescription`. run_offset: of a CronPartitionTimetable.
    """

    timetable: str = "NullTimetable"
    is_own: bool = False
    listed: Listed | None = None
    crons: tuple[str, ...] = ()
    zone: str = "UTC"
    every_s: float | None = None
    size_s: float | None = 0
    on_assets: bool = False
    condition: Any = None
    partitioned: Literal["", "cron", "runtime", "assets"] = ""
    run_offset: int = 0
    start: datetime | None = None
    end: datetime | None = None
    catchup: bool = False

    @property
    def assets(self) -> tuple[str, ...]:
        """The URIs and aliases in its condition."""
        return tuple(dict.fromkeys(_uris(self.condition)))


def _uris(condition: Any) -> Iterator[str]:
    if isinstance(condition, str):
        yield condition
    elif condition:
        yield from (uri for part in condition[1:] for uri in _uris(part))


class Dag(msgspec.Struct, frozen=True, kw_only=True):
    """A DAG.

    Attributes:
        file: its path in the folder of the DAGs.
        awaited: the definitions of the assets in its schedule, as in `Task.assets`.
        callbacks: `success` and `failure`, if it has one for them.
        options, more_options: its settings that have no effect in prime. Readers from 0.30.0 send both.
        sources: the project's files with its code, by their names in the project.
        secrets: the Variables and Connections that it seems to use, by the names of their secrets.
    """

    dag_id: str
    job: str
    file: str
    line: int = 1
    owner: str = ""
    description: str = ""
    tags: tuple[str, ...] = ()
    schedule: Timing = Timing()
    awaited: tuple[dict[str, Any], ...] = ()
    max_active_runs: int = 16
    max_active_tasks: int = 16
    disable_after: int = 0
    starts_paused: bool = False
    timeout_s: float | None = None
    callbacks: tuple[str, ...] = ()
    options: tuple[str, ...] = ()
    more_options: tuple[str, ...] = ()
    allowed_run_types: tuple[str, ...] = ()
    tasks: dict[str, Task]
    loops: dict[str, Loop] = {}
    deadlines: tuple[Deadline, ...] = ()
    watchers: tuple[Watcher, ...] = ()
    sources: dict[str, str] = {}
    secrets: tuple[str, ...] = ()


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """A folder. Its DAGs are read only if the version of Airflow is supported.

    Attributes:
        errors: Airflow's message for each file that cannot be imported.
        read: the Variables, Connections and variables with templates that the import has looked up. Each has the
            files that were running, with their lines.
        lacking: those of them that had no value.
        keys: Airflow's names for the secrets among them.
        mail_needs: the variable or the secret of a Connection without which no mail is sent; "" = it has a server.
    """

    version: Annotated[str, msgspec.Meta(pattern=r"^$|^\d")]
    supported: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    dags: tuple[Dag, ...] = ()
    errors: dict[str, str] = {}
    read: dict[str, dict[str, int]] = {}
    lacking: tuple[str, ...] = ()
    keys: dict[str, str] = {}
    mail_needs: str = ""


def checked_facts(result: bytes, source: AirflowConfig, sent: Collection[str], root: Path) -> Facts:
    """Return the facts in the reader's JSON, with the project's names and texts of files. Raises ValueError.

    The result is untrusted. It can name only the files in `sent`, which are below `root`.
    """
    try:
        facts = msgspec.json.decode(result, type=Facts)
    except msgspec.DecodeError as error:
        raise ValueError(error) from None

    @cache
    def own(path: str) -> str:
        place = PurePosixPath(source.source_of(posixpath.normpath(path)))
        return next((str(one) for one in (place, *place.parents) if str(one) in sent), "")  # it can be in a zip file

    @cache
    def text(file: str) -> str:
        return (root / file).read_text(errors="replace") if file.endswith(".py") else ""

    for dag in facts.dags:
        _check_graph(dag)
        if not own(posixpath.join(source.dags, dag.file)):
            raise ValueError(f"the DAG {dag.dag_id} is from {dag.file!r}, which is not in the project")
    errors = {
        own(path) or source.dag_sources[0]: error.replace(f'File "{path}"', f'File "{own(path)}"')
        for path, error in facts.errors.items()
    }
    dags = (replace(dag, sources={file: text(file) for file in map(own, dag.sources) if file}) for dag in facts.dags)
    read = {name: {own(path): at for path, at in files.items() if own(path)} for name, files in facts.read.items()}
    return replace(facts, dags=tuple(dags), errors=errors, read=read)


def _check_graph(dag: Dag) -> None:
    """Raise ValueError unless Airflow could have made a DAG. Its ids become parts of templates."""
    names = [(own, task.step == step_name(own)) for own, task in dag.tasks.items()]
    for own, has_its_name in ((dag.dag_id, dag.job == job_name(dag.dag_id)), *names):
        if not has_its_name or re.search(r"[{}\x00-\x1f]", own):
            raise ValueError(f"{own!r} is not a valid Airflow ID")
    if unknown := {one for task in dag.tasks.values() for one in (*task.after, *task.setups)} - {*dag.tasks}:
        raise ValueError(f"the DAG {dag.dag_id} has no task {min(unknown)!r}")
    members = {(task.loop, own) for own, task in dag.tasks.items() if task.loop}
    ends = {(group, one) for group, loop in dag.loops.items() for one in (loop.gate, loop.terminal)}
    if not ends <= members or {group for group, _own in members} != dag.loops.keys():
        raise ValueError(f"the loops of the DAG {dag.dag_id} do not match its tasks")
    TopologicalSorter({own: task.after for own, task in dag.tasks.items()}).prepare()
