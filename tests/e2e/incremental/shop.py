"""The project on an agent in this process, whose clock the test moves. The command line, dbt and its task are real."""

from __future__ import annotations

import asyncio
import json
import math
import os
import shlex
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from agent.util.timestamps import milliseconds
from executors.base import AttemptSpec
from prime._contract import CACHE as CACHE_VARIABLE
from tests.api import harness
from tests.cli.terminal import Answer, prime
from tests.e2e.incremental import dbt_server, project
from tests.plugins.attempts import write

_EMPTY: Final = [
    "drop schema if exists shop cascade",
    "create schema shop",
    "create table shop.events (id int, day timestamp, cents int, loaded int)",
]
_ROUNDS_MAX: Final = 6  # commands after one incident


@dataclass(frozen=True)
class Dbt:
    """A version of dbt with its databases, for several tests. folder: for its log and its caches."""

    python: str
    targets: dict[str, Any]
    folder: Path
    server: subprocess.Popen[str]

    def ask(self, **request: Any) -> Any:
        """Return the response of `dbt_server`."""
        assert self.server.stdout is not None
        print(json.dumps(request), file=self.server.stdin, flush=True)
        response = self.server.stdout.readline()
        assert response, self.log
        return json.loads(response)

    @property
    def log(self) -> str:
        """The output of the last request."""
        return (self.folder / "dbt.log").read_text()


@contextmanager
def serving(python: str, targets: dict[str, Any], folder: Path) -> Iterator[Dbt]:
    """A server on an interpreter with dbt. targets: `live` and `oracle` of the profile."""
    command = [python, "-I", dbt_server.__file__, targets["live"]["type"], str(folder / "dbt.log")]
    variables = {**os.environ, "DO_NOT_TRACK": "1"}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=variables, text=True) as server:
        yield Dbt(python, targets, folder, server)


class Shop:
    """The project, its database and its agent. Days are those of March 2026.

    Attributes:
        files: further files of the project, such as macros.
        sold: the number of rows that the source has for a day, if that is not 2.
        down: the days whose load fails.
        bad_batch: as for `dbt_server.disturbed`.
        dies: an attempt with that batch leaves no outputs, as if it were killed.
        holds: whether an attempt of dbt lasts until the test releases it.
        extras: the lines with which the task has announced a refresh or further batches.
    """

    agent: harness.Prime

    def __init__(self, root: Path, dbt: Dbt, mode: str) -> None:
        self.root = root
        self.models = dict(project.MODELS)
        self.jobs = project.jobs(mode)
        self.files: dict[str, str] = {}
        self.sold: dict[int, int] = {}
        self.down: set[int] = set()
        self.bad_batch = ""
        self.dies = False
        self.holds = False
        self.extras: list[str] = []
        self.now = datetime(2026, 3, 4, 3, tzinfo=UTC)
        self._set_at_s = time.monotonic()
        self._dbt = dbt
        self._loads = 0
        self._reports: dict[tuple[str, int], Any] = {}
        self._history: set[str] = set()

    def clock_ms(self) -> int:
        """Return the time of the agent."""
        return milliseconds(self.now) + round(1000 * (time.monotonic() - self._set_at_s))

    # -- what a user does --------------------------------------------------------------------------------------------

    async def typed(self, line: str, code: int | None = 0) -> Answer:
        """Run a command of prime. code: the expected exit code; None = any."""
        words = ["--host", str(self.agent.client.make_url("")), *shlex.split(line.removeprefix("prime "))]
        variables = {"PRIME_PYTHON_CACHE": str(self._dbt.folder / "listings")}
        done = await asyncio.to_thread(prime, *words, folder=self.root / "project", env=variables)
        print(f"$ {line}\n{done.out}{done.err}")  # noqa: T201  pytest shows it after a failure
        assert code in (None, done.code), f"`{line}` exits with {done.code}"
        return done

    async def apply(self, command: str = "apply", code: int | None = 0) -> Answer:
        """Write the files, and apply or plan them."""
        write(self.root / "project", project.files(self.models, self.jobs, self._dbt.targets) | self.files)
        return await self.typed(f"job {command} --python {self._dbt.python}", code)

    async def night(self, days: int = 1) -> None:
        """Move the clock to a later tick, and wait until its runs have done what they can."""
        self.now = (self.now + timedelta(days)).replace(hour=2)
        self._set_at_s = time.monotonic()
        asleep = next(task for task in self.agent.tasks if task.get_name() == "schedules")
        asleep.cancel()  # it would notice the time only after a minute
        self.agent.tasks.remove(asleep)
        self.agent.start("schedules")
        records = self.agent.replica.table.rows.records
        await self.agent.until(lambda: all(one.states.at(milliseconds(self.now)) != "none" for one in records.values()))
        await self.rest()

    async def rest(self) -> None:
        """Wait until no run is at work."""
        rows = self.agent.replica.table.rows
        await self.agent.until(lambda: not any(run.begun for run in rows.runs.values()))

    async def problems(self) -> Any:
        """Return the present problems."""
        return await self.agent.ok("GET", "/api/v1/problems?consistent=true")

    async def outdated(self) -> dict[str, str]:
        """Return the cause of each out-of-date model."""
        return {one["id"].split(".")[2]: one["cause"] for one in (await self.problems())["outdated_models"]}

    async def follow(self, *lists: str) -> None:
        """Type the repairs that some lists of the problems have, until there are none."""
        for _ in range(_ROUNDS_MAX):
            await self.typed("problems")
            found = await self.problems()
            commands = [one["command"] for key in lists for one in found[key] if one.get("refreshable", True)]
            if not commands:
                return
            await self.typed(f"{commands[0]} --yes --wait", code=None)  # 1 if it leaves ticks to the next command
            await self.rest()
        raise AssertionError("the commands of `prime problems` do not end the problems")

    # -- the oracle --------------------------------------------------------------------------------------------------

    def build_oracle(self) -> None:
        """Run a plain `dbt build` in an empty database with the present sources."""
        (rows,) = self.sql("select * from shop.events")
        self.sql(*_EMPTY, _insert(rows), target="oracle")
        folder = str(self.root / "project/dbt")
        arguments = ["build", "--target", "oracle", "--project-dir", folder, "--profiles-dir", folder]
        paths = dict.fromkeys(("DBT_TARGET_PATH", "DBT_LOG_PATH"), str(self._dbt.folder / "artifacts"))
        assert self._dbt.ask(arguments=arguments, environment=paths, now=str(self.now)) == 0, self._dbt.log

    def wrong(self) -> set[str]:
        """Return the models and reports that differ from the oracle. Fail if the snapshot has lost a row."""
        (versions,) = self.sql("select dbt_scd_id from shop.history")
        history = {version for (version,) in versions}
        assert history >= self._history
        self._history = history

        queries = [f"select id, day, cents from shop.{name} order by 1, 2, 3" for name in self.models]
        queries += [_report(*key) for key in self._reports]
        live = [*self.sql(*queries[: len(self.models)]), *self._reports.values()]
        names = [*self.models, *(job for job, _day in self._reports)]
        compared = zip(names, live, self.sql(*queries, target="oracle"), strict=True)
        return {name for name, found, right in compared if found != right}

    async def named(self) -> set[str]:
        """Return the tables and jobs that prime shows as wrong."""
        found = await self.problems()
        tables = (await self.agent.ok("GET", "/api/v1/tables?only_problems=true"))["tables"]
        return {
            *(table["name"].rpartition(".")[2] for table in tables),
            *(key.removeprefix("p/") for one in found["outdated_models"] for key in one["readers"]),
            *(ticks["job"] for group in found["stale"] for ticks in group["ticks"]),
        }

    # -- attempts ----------------------------------------------------------------------------------------------------

    def sql(self, *statements: str, target: str = "live") -> list[Any]:
        """Return the rows of some statements."""
        found: list[Any] = self._dbt.ask(target=self._dbt.targets[target], statements=statements)
        return found

    def attempted(self, spec: AttemptSpec) -> AttemptSpec:
        """Do the work of an attempt, and return it with its result for the mock engine."""
        spec = replace(spec, not_after_s=math.inf)  # after a slow build, the engine would refuse it as never started
        values = dict(spec.environment)
        if values["PRIME_INSTANCE"].startswith("dbt"):
            return replace(spec, environment=values | self._build(spec))
        job = values["PRIME_JOB"]
        day = datetime.fromisoformat(values["DSTART"]).day
        if job in project.REPORTS:
            (self._reports[job, day],) = self.sql(_report(job, day))
        elif day in self.down:
            values["MOCK_EXIT_CODE"] = "1"
        else:
            self._loads += 1
            count = self.sold.get(day, 2)
            rows = [(100 * day + number, _date(day), count, self._loads) for number in range(count)]
            self.sql(f"delete from shop.events where day = '{_date(day)}'", _insert(rows))
        return replace(spec, environment=values)

    def _build(self, spec: AttemptSpec) -> dict[str, str]:
        variables = {
            **spec.environment,
            "JOB_DIR": str(spec.directory),
            CACHE_VARIABLE: str(self._dbt.folder / "cache"),
        }
        code = self._dbt.ask(environment=variables, bad_batch=self.bad_batch, now=str(self.now))
        if self.dies and self.bad_batch:
            (spec.directory / "out/outputs.json").unlink()
            (spec.directory / "out/value").unlink()
            code = 137
        log = self._dbt.log
        self.extras += [line for line in log.splitlines() if line.startswith(("full refresh", "extra batches"))]
        held = {"MOCK_DURATION_MS": "gate"} if self.holds else {}
        return {"MOCK_EXIT_CODE": str(code), "MOCK_ERRORS": log, **held}


def _date(day: int) -> str:
    return f"2026-03-{day:02}"


def _insert(rows: list[Any]) -> str:
    return f"insert into shop.events values {', '.join(str(tuple(row)) for row in rows)}"


def _report(job: str, day: int) -> str:
    return f"select sum(cents) from shop.{project.REPORTS[job]} where day = '{_date(day)}'"


@asynccontextmanager
async def open_shop(root: Path, dbt: Dbt, mode: str, kind: type[Shop] = Shop) -> AsyncIterator[Shop]:
    """A shop on 4 March, after a backfill of 2 and 3 March."""
    shop = kind(root, dbt, mode)
    shop.sql(*_EMPTY)
    async with harness.prime(root, clock_ms=shop.clock_ms) as shop.agent:
        start = shop.agent.engine.start
        shop.agent.engine.start = lambda spec: start(shop.attempted(spec))  # type: ignore[method-assign]
        shop.agent.start("schedules", "stale ticks")
        await shop.apply()
        await shop.typed("backfill --from 2026-03-02 --to 2026-03-03 --yes --wait")
        yield shop
