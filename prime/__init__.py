"""Jobs in Python: `@prime.job` makes a function a job, and `prime.Client` starts runs (docs/python.md).

The package needs only Python 3.10. Tasks get it as a program of the plugin `python`, and every command starts from it,
so this file imports as little as it can.
"""

from __future__ import annotations

import sys
from datetime import date, datetime, time, timedelta, timezone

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
    State: TypeAlias = dict[str, Any]
    Ticks: TypeAlias = list[_Value]
else:

    class Secret(str):
        """The annotation of an argument that gets the secret with its name in capitals."""

    class State(dict):
        """The annotation of an argument that gets the job's state. Its changes are saved if the run succeeds."""

    class Ticks(list):
        """The annotation of an argument that gets the value of each upstream tick in the run's window, oldest first."""


__all__ = [
    "Client",
    "Fail",
    "File",
    "Job",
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
        scheduled_at: its tick, in UTC.
        start, end: its window, in the job's time zone. The end is not included.
        attempt: counts from 1.
    """

    def __init__(
        self,
        scheduled_at: datetime,
        start: datetime,
        end: datetime,
        id: str = "",  # noqa: A002  as in the API
        attempt: int = 1,
    ) -> None:
        self.scheduled_at = scheduled_at
        self.start = start
        self.end = end
        self.id = id
        self.attempt = attempt

    @property
    def day(self) -> date:
        """The first day of the window."""
        return self.start.date()

    @classmethod
    def of(cls, day: str | date) -> Run:
        """Return a run whose window is one day in UTC, for a call in a test."""
        start = datetime.combine(date.fromisoformat(day) if isinstance(day, str) else day, time(), timezone.utc)
        return cls(start + timedelta(1), start, start + timedelta(1))

    def __repr__(self) -> str:
        return f"<prime.Run {self.id or 'of a test'} from {self.start.isoformat()} to {self.end.isoformat()}>"


class Job:
    """The definition of a job, which `after` and `needs` accept. Calling it calls its function."""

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
        cron: str | Sequence[str] = ...,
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
        steps: Sequence[Callable[..., Any]] = ...,
        for_each: Iterable[Any] | _Upstream = ...,
        args: Mapping[str, Any] = ...,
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
    """Define a job that calls a function. A decorated function stays as it is.

    In a loop, call `job(function, name=..., args=...)`, which returns a `Job`.

    Args:
        name: default: that of the function.
        cron, start: the schedule, and the day or the time at which it begins.
        times: in place of `cron`, a list of the times at which the job runs.
        timezone: that of the schedule and the window. Default: UTC.
        window: the span of data of a run, such as "1d", or "incremental". Default: that of the job in `after`.
        after: the job runs for each successful tick of this one. With a list, the first job starts this one, which also
            waits for the others.
        needs: further upstream jobs, as a list or by the names of arguments.
        retries, retry_delay: how often a failed attempt is repeated, and after which time, such as "30s".
        lookback: each new tick loads the ticks of this period before it again, such as "3d", for rows that come late.
            Here and in `retry_delay`, a number means seconds.
        on_stale: if the input of a finished tick changes, it can "wait" for a repair, "run" again, or "ignore" that.
        compare_data: True promises that the job writes only its value, and the tables that it gives to `wrote`. If a
            day runs again with the same data, its readers then need no new run.
        steps: functions that run before this one. An argument with the name of one gets its value.
        for_each: the function is called for each of these values, with the argument `item`. It can also be a step or
            an upstream job that returns the values.
        args: constants for the function's arguments. A text can have variables, such as "{{ .proj.schema }}".
        state: the keys that last between runs, with their first values. An argument of the type `State` gets them.
        approval: the function starts only after a person approves. It has `text`, `by` and `within`, all optional.
        store: the fsspec URL of a folder for values above 1 MiB. Default: the agents keep them.
        reads, writes: the names of tables. A job waits for the jobs that write what it reads.
        check_rows: False if a day with far fewer rows than usual is not to be reported as doubtful.
        expect_gaps: True if the schedule is meant to leave time out, such as the weekends of a market.
        timeout: the time limit for each attempt, such as "30m". A step can set its own.
        pool: the pool from which each attempt takes a slot. A step can set its own.
        memory: the memory that each attempt reserves on its agent or requests for its pod, such as "4Gi".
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
        timeout: str | timedelta | None = ...,
        pool: str | None = ...,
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
    """Give keywords to a function that a job has in `steps`. The function stays as it is.

    Args:
        retries, retry_delay, for_each, args, approval: as for a job.
        after: steps that run before it, besides those whose values it takes.
        keys: any key of a step in a job.yaml, such as `timeout` or `pool`.
    """

    def define(function: Callable[..., Any]) -> Callable[..., Any]:
        STEPS[id(function)] = function, dict(keys)
        return function

    return define if function is None else define(function)


def spec(name: str, /, **keys: Any) -> Job:
    """Define a job with any task. It takes the keywords of `job`, and `assets` as texts by their paths."""
    return Job(None, {**keys, "name": name})


if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in ("Client", "RequestFailed", "RunFailed", "wrote"):
            raise AttributeError(f"module 'prime' has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module("prime._wrote" if name == "wrote" else "prime._client"), name)
