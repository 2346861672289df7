"""Jobs in Python: `@prime.job` makes a function a job, and `prime.Client` starts runs (docs/python.md).

The package needs only Python 3.10. Tasks get it as a program of the plugin `python`, and every command starts from it,
so this file imports as little as it can.
"""

from __future__ import annotations

import sys
from datetime import date, datetime, time, timedelta, timezone

from prime._basics import Event as Event  # not in `__all__`: a star import would replace the user's own `Event`
from prime._basics import Fail, File, Skip

TYPE_CHECKING = False  # `typing` takes longer to import than all of this package
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from types import FrameType
    from typing import Any, TypeAlias, TypeVar, overload

    from prime._client import Client, RequestFailed, RunFailed
    from prime._wrote import wrote

    _Function = TypeVar("_Function", bound=Callable[..., Any])
    _Value = TypeVar("_Value")
    _Upstream: TypeAlias = "str | Job | Callable[..., Any]"
    Secret: TypeAlias = str
    PartitionSecret: TypeAlias = str
    State: TypeAlias = dict[str, Any]
    Ticks: TypeAlias = list[_Value]
else:

    class Secret(str):
        """Annotates an argument that receives the secret of the same name, in uppercase."""

    class PartitionSecret(str):
        """Annotates an argument that receives its partition's secret: `token` reads TOKEN__ACME for the key acme."""

    class State(dict):
        """Annotates an argument that receives the job's state. Changes are saved if the run succeeds."""

    class Ticks(list):
        """Annotates an argument that receives each upstream tick's return value for the run's window, oldest first."""


__all__ = [
    "Client",
    "Fail",
    "File",
    "Job",
    "PartitionSecret",
    "RequestFailed",
    "Run",
    "RunFailed",
    "Secret",
    "Skip",
    "State",
    "Ticks",
    "job",
    "spec",
    "step",
    "wrote",
]


class Run:
    """The run that a function is called for.

    Attributes:
        scheduled_at: the tick, in UTC.
        start, end: the window, in the job's time zone. The end is exclusive.
        attempt: counts from 1.
        ticks: how many ticks the window covers. It is more than 1 only in a batch.
    """

    def __init__(
        self,
        scheduled_at: datetime,
        start: datetime,
        end: datetime,
        id: str = "",  # noqa: A002  as in the API
        attempt: int = 1,
        ticks: int = 1,
    ) -> None:
        self.scheduled_at = scheduled_at
        self.start = start
        self.end = end
        self.id = id
        self.attempt = attempt
        self.ticks = ticks

    @property
    def day(self) -> date:
        """The first day of the window. Raises Fail in a batch, where using it would leave out the other days."""
        if self.ticks > 1:
            raise Fail("run.day is unavailable in a batch; use run.days or run.start and run.end, or remove batch_size")
        return self.start.date()

    @property
    def days(self) -> list[date]:
        """The dates that the window overlaps, oldest first."""
        first = self.start.date()
        last = max(first, (self.end - timedelta.resolution).date())
        return [first + timedelta(offset) for offset in range((last - first).days + 1)]

    @classmethod
    def of(cls, day: str | date, days: int = 1) -> Run:
        """Return a run for unit tests. Its window is one day in UTC, or a batch of `days` that starts with `day`."""
        if days < 1:
            raise ValueError(f"days: expected at least 1, got {days}")
        start = datetime.combine(date.fromisoformat(day) if isinstance(day, str) else day, time(), timezone.utc)
        return cls(start + timedelta(days), start, start + timedelta(days), ticks=days)

    def __repr__(self) -> str:
        return f"<prime.Run {self.id or 'of a test'} from {self.start.isoformat()} to {self.end.isoformat()}>"


class Job:
    """A job definition, accepted by `after` and `needs`. Calling it invokes the underlying function."""

    def __init__(self, function: Callable[..., Any] | None, keys: dict[str, Any]) -> None:
        self.function = function
        self.keys = keys
        self.name: str = keys["name"] if "name" in keys else getattr(function, "__name__", "")
        frame: FrameType = sys._getframe()  # noqa: SLF001  documented, and `inspect` is slow to import
        while frame.f_code.co_name != "<module>" and frame.f_back is not None:
            frame = frame.f_back
        self.file = frame.f_code.co_filename
        self.line = frame.f_lineno
        DEFINED.append(self)

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        if self.function is None:
            raise TypeError(f"the job {self.name} has no function")
        return self.function(*arguments, **named)


DEFINED: list[Job] = []
"""The jobs that this process has defined, in order."""
STEPS: dict[int, tuple[object, dict[str, Any]]] = {}
"""The functions with `@step` and their keywords, by the `id` of the function."""

if TYPE_CHECKING:

    @overload
    def job(function: _Function, /) -> _Function: ...

    @overload
    def job(function: Callable[..., Any], /, **keys: Any) -> Job: ...

    @overload
    def job(
        *,
        name: str = ...,
        cron: str | Sequence[str | Mapping[str, Any]] = ...,
        times: Iterable[str | date] = ...,
        start: str | date = ...,
        timezone: str = ...,
        window: str | None = ...,
        after: _Upstream | Sequence[_Upstream] = ...,
        needs: Sequence[_Upstream] | Mapping[str, _Upstream | Sequence[_Upstream]] = ...,
        retries: int = ...,
        retry_delay: str | float | timedelta = ...,
        lookback: str | float | timedelta = ...,
        on_stale: str = ...,
        compare_data: bool = ...,
        batch_size: int = ...,
        partitions: str | Sequence[str | int] = ...,
        steps: Sequence[Callable[..., Any]] = ...,
        for_each: Iterable[Any] | _Upstream = ...,
        args: Mapping[str, Any] = ...,
        typed_params: bool = ...,
        state: Mapping[str, Any] = ...,
        check_rows: bool = ...,
        expect_gaps: bool = ...,
        approval: Mapping[str, Any] | None = ...,
        store: str = ...,
        reads: Sequence[str] = ...,
        writes: Sequence[str] = ...,
        timeout: str | timedelta | None = ...,
        pool: str | None = ...,
        memory: str | None = ...,
        assets: Mapping[str, Any] = ...,
        run_name: str = ...,
        workdir: str = ...,
        keep: Sequence[str] = ...,
        volumes: Sequence[str] = ...,
        artifacts: Sequence[str] = ...,
        env: Mapping[str, Any] = ...,
        secrets: Sequence[str] = ...,
        notify: str | Sequence[str] = ...,
        edition: int | str = ...,
        allow: Sequence[str] = ...,
        # The other top-level keys of a job.yaml. `**keys` would hide a misspelt keyword from type checkers.
        api: Any = ...,
        behavior: Any = ...,
        dependencies: Any = ...,
        description: Any = ...,
        files: Any = ...,
        hooks: Any = ...,
        inputs: Any = ...,
        labels: Any = ...,
        metadata: Any = ...,
        owner: Any = ...,
        params: Any = ...,
        requires_prime: Any = ...,
        revision: Any = ...,
        revision_since: Any = ...,
        schedule: Any = ...,
        task: Any = ...,
        trigger: Any = ...,
        version: Any = ...,
    ) -> Callable[[_Function], _Function]: ...


def job(function: Callable[..., Any] | None = None, /, **keys: Any) -> Any:
    """Define a job that calls a function. The decorator returns the function unchanged.

    In a loop, call `job(function, name=..., args=...)`, which returns a `Job`.

    Args:
        name: defaults to the function name.
        cron, start: the schedule and its start date or time. An item of a list can set params for its runs:
            `{"cron": "0 12 * * *", "params": {"school": "north"}}`.
        times: explicit run times, instead of `cron`.
        timezone: the time zone for the schedule, the window and TZ. Default: UTC.
        window: the period a run covers, such as "1d" or "incremental". Default: the `after` job's window.
        after: run after each successful tick of this upstream job. Given a list, the first job triggers the run,
            which also waits for the others.
        needs: additional upstream jobs, as a list or keyed by argument name.
        retries, retry_delay: the number of retries and the delay before each, such as "30s". A number means seconds.
        lookback: how far back each new tick reloads earlier ticks to pick up late-arriving rows, such as "3d".
        on_stale: what to do when a finished tick's input changes: "wait" for a repair, "run" again, or "ignore" it.
        compare_data: declares that the job's only outputs are its return value and the tables passed to `wrote`.
            If a rerun produces the same data, downstream jobs do not need to rerun.
        batch_size: how many ticks a backfill or repair may load in one call. The function must write the same data
            for one long window as for its parts.
        partitions: run and track the job separately for each key, passed as `partition`. Either the name of a set
            (see `Client.add_partitions`) or a fixed list of keys.
        steps: functions that run before this one. An argument named after a step receives its return value.
        for_each: call the function once per value, passed as `item`. Also accepts a step or an upstream job that
            returns the values.
        args: constant arguments for the function. Strings can contain variables, such as "{{ .proj.schema }}".
        typed_params: has no effect. Only True is accepted.
        state: keys that persist between runs, with their initial values. A `State` argument receives them.
        approval: require manual approval before the function starts. Accepts `text`, `by` and `within`, all optional.
        store: the fsspec URL of a folder for return values over 1 MiB. By default, the agents store them.
        reads, writes: table names. A job waits for the jobs that write what it reads.
        check_rows: set to False to disable low-row-count warnings.
        expect_gaps: set to True if the schedule deliberately skips periods, such as weekends.
        timeout: the time limit for each attempt, such as "30m". A step can set its own.
        pool: the pool from which each attempt takes a slot. A step can set its own.
        memory: the memory that each attempt reserves on its agent or requests for its pod, such as "4Gi". A step
            can set its own.
        env: environment variables for all steps and hooks. Values are templates.
        secrets: the names of secrets to pass as environment variables of the same name.
        run_name: a template that labels each run in lists and notifications, such as "{{ .params.customer }}".
        workdir: "shared" starts all steps and hooks in one folder that holds the job's `files`, on one agent.
        keep: the files and folders that last between runs, such as ["prices.db"]. The job then runs one at a time.
        volumes: the named volumes that Docker containers mount, such as ["archive:/archive:ro"].
        artifacts: patterns for the files to download from each attempt, such as ["report.html", "logs/**"].
        notify: the channels to alert when the job has a problem, such as ["mail://data@example.com"].
        edition: has no effect. Only 2027 is accepted.
        allow: the named checks to silence, such as ["not_expanded"].
        keys: any top-level key of a job.yaml.
    """

    def define(function: Callable[..., Any]) -> Callable[..., Any]:
        Job(function, dict(keys))
        return function

    if function is None:
        return define
    return Job(function, keys) if keys else define(function)


if TYPE_CHECKING:

    @overload
    def step(function: _Function, /) -> _Function: ...

    @overload
    def step(
        *,
        retries: int = ...,
        retry_delay: str | float | timedelta = ...,
        for_each: Iterable[Any] | _Upstream = ...,
        args: Mapping[str, Any] = ...,
        approval: Mapping[str, Any] | None = ...,
        after: Sequence[Callable[..., Any]] = ...,
        when: str | bool | Callable[..., Any] | None = ...,
        timeout: str | timedelta | None = ...,
        pool: str | None = ...,
        env: Mapping[str, Any] = ...,
        secrets: Sequence[str] = ...,
        memory: str | None = ...,
        memory_limit: str | None = ...,
        artifacts: Sequence[str] = ...,
        # The other keys of a step in a job.yaml.
        alert: Any = ...,
        allow_failure: Any = ...,
        config: Any = ...,
        decides: Any = ...,
        executor: Any = ...,
        latest_only: Any = ...,
        max_active: Any = ...,
        pool_slots: Any = ...,
        priority_weight: Any = ...,
        queue: Any = ...,
        reads: Any = ...,
        retry: Any = ...,
        skip_exit_code: Any = ...,
        task: Any = ...,
        trigger_rule: Any = ...,
        upstream_failed_exit_code: Any = ...,
        version: Any = ...,
        writes: Any = ...,
    ) -> Callable[[_Function], _Function]: ...


def step(function: Callable[..., Any] | None = None, /, **keys: Any) -> Any:
    """Configure a function listed in a job's `steps`. Returns the function unchanged.

    Args:
        retries, retry_delay, for_each, args, approval: as for a job.
        after: steps to wait for, in addition to those whose return values it uses.
        when: run the step only if this template renders `true`, or this step returns True. Otherwise the step is
            skipped, and later steps receive None.
        env, secrets: environment variables for this step, in addition to the job's.
        memory, memory_limit: the memory that each attempt reserves, and the most that it may use, such as "4Gi".
        artifacts: patterns for the files to keep from this step, in addition to the job's.
        keys: any job.yaml step key, such as `timeout` or `pool`.
    """

    def define(function: Callable[..., Any]) -> Callable[..., Any]:
        STEPS[id(function)] = function, dict(keys)
        return function

    return define if function is None else define(function)


def spec(name: str, /, **keys: Any) -> Job:
    """Define a job with any task. Accepts the keywords of `job`, and two more.

    Args:
        run: a shell command, in place of `task`. Steps and hooks accept it too.
        assets: maps the paths of template files to their contents.
    """
    return Job(None, {**keys, "name": name})


if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in ("Client", "RequestFailed", "RunFailed", "wrote"):
            raise AttributeError(f"module 'prime' has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module("prime._wrote" if name == "wrote" else "prime._client"), name)
