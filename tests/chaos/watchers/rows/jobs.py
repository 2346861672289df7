"""The jobs of a plan, and what their tasks do. A task reads when it starts, and writes when it ends."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any, Final

import prime
from agent.project.inline_jobs import read_inline_jobs
from agent.project.keyword_jobs import KeywordJob
from prime._specs import spec_of
from tests.chaos.engine import Work
from tests.chaos.watchers.rows.oracle import name_in
from tests.chaos.watchers.rows.senders import Inbox
from tests.chaos.watchers.rows.stories import Format, Job, Plan
from tests.chaos.watchers.stories import Source
from tests.chaos.watchers.work import WatchEngine, Workload

FOLLOWER: Final = "bill"
SINCE: Final = "2026-02-01"
_TAKES_S: Final = (1, 4, 20, 45)

Commit = Callable[[], object]


def files(plan: Plan, inbox: Inbox, version: int) -> list[dict[str, str]]:
    """Return a version of the plan's jobs, as `prime job apply` sends them."""
    story = plan.story
    pattern = f"{inbox.root}/{plan.pattern}"
    keys: dict[str, object] = {"pattern": pattern, "every": f"{story.every_s:g}s", "backlog": story.backlog}
    keys |= {"since": SINCE} if plan.has_since else {}
    keys |= {"exclude": "archive"} if plan.archives_below and plan.excludes else {}
    env = {"VERSION": str(version)} | ({} if plan.job is Job.FOLDER else {"EVENT": "{{ toJson .params.event }}"})
    jobs = [_file(plan, "job", {"files": pattern if plan.is_bare else keys}, env, is_serial=story.serial)]
    if plan.job is Job.FOLLOWED:
        jobs.append(_file(plan, FOLLOWER, {"success": "job"}, {}, is_serial=plan.limits_follower))
    return jobs


def _function() -> None:
    """Stand for a job's code, which `Loads` plays."""


def _file(plan: Plan, name: str, trigger: object, env: dict[str, str], *, is_serial: bool) -> dict[str, str]:
    """Return a job in the plan's kind of file. `env` only tells `Loads` what to play."""
    behavior = ({} if plan.is_bare else {"retry": {"count": 0}}) | ({"max_active_runs": 1} if is_serial else {})
    keys: dict[str, Any] = {"owner": "me", "trigger": trigger, "env": env | {"WORK": name}} | (
        {"behavior": behavior} if behavior else {}
    )
    match plan.format:
        case Format.JOB_YAML:
            task = {"name": "shell", "config": {"SCRIPT": "true"}}
            text = json.dumps({"version": 3, "name": name, "task": task, **keys})
            return {"path": f"{name}/job.yaml", "yaml": text}
        case Format.PRIME_YAML:
            entries = KeywordJob.of_json({name: {"run": "true", **keys}}).written.entries
            ((path, job),) = read_inline_jobs(entries)[0].items()
            assert job.defined.keywords
            return {"path": path, "yaml": job.defined.keywords.text}
        case Format.PYTHON:
            prime.job(name=name, **keys)(_function)
            spec, _calls = spec_of(prime.DEFINED.pop())
            return {"path": f"jobs.py#{name}", "yaml": KeywordJob.of_json(spec).text}


def _is_same_agent(engine: WatchEngine) -> Callable[[], bool]:
    """Return a test of whether a host's agent has been running since now."""
    loop = engine.host.loop
    return lambda: engine.host.alive and engine.host.loop is loop


class Loads(Workload):
    """The tasks of a plan. without_file: the runs that have not found their file, which no retry can fix."""

    def __init__(self, plan: Plan, inbox: Inbox, rng: random.Random, note: Callable[[str], None]) -> None:
        super().__init__(Source.FOLDER, inbox, rng, note)
        self._plan, self._inbox, self._ledger = plan, inbox, inbox.ledger
        self._staged: dict[str, list[str]] = {}
        self.without_file: set[str] = set()

    def _task(self, engine: WatchEngine, work: Work, environment: dict[str, str]) -> None:
        run_id = work.intent.run_id
        if environment["WORK"] == FOLLOWER:
            commit = partial(self._bill, run_id, dict(self._staged))
        elif self._plan.job is Job.FOLDER:
            commit = partial(self._rebuild, self._all_rows())
        elif (event := json.loads(environment["EVENT"]))["path"] in self._inbox.files:
            rows = [*self._inbox.files[event["path"]].rows]
            commit = partial(self._load, run_id, event["path"], rows, self._checked_s(event), _is_same_agent(engine))
        else:
            self.without_file.add(run_id)
            engine.host.later(0.2, engine.exit, work, 1)
            return
        self._note(f"run {run_id[:8]} starts: {commit.func.__name__}{commit.args[:3]}")
        can_fail = environment["WORK"] != FOLLOWER
        engine.host.later(self._rng.choice(_TAKES_S), self._finish, engine, work, commit, can_fail)

    def _checked_s(self, event: dict[str, Any]) -> float:
        """Return since when a change matters to a task that starts. A listed archive gives each version a run."""
        if self._plan.lists_archived_objects:
            return datetime.fromisoformat(event["modified"]).timestamp() + 1  # the event's time is rounded
        return self._inbox.now_s()

    def _finish(self, engine: WatchEngine, work: Work, commit: Commit, can_fail: bool) -> None:
        if work.outcome is not None:
            return
        if self.stuck:
            engine.host.later(5, self._finish, engine, work, commit, can_fail)
        elif self.broken and can_fail:
            engine.exit(work, 1)
        else:
            self._note(f"run {work.intent.run_id[:8]} commits")
            commit()
            engine.exit(work, 0)

    def _all_rows(self) -> list[str]:
        """Return the rows of the files with final names, as a careful script would."""
        paths = map(self._inbox.path_of, self._plan.deliveries)
        return [row for path in paths if path in self._inbox.files for row in self._inbox.files[path].rows]

    def _rebuild(self, rows: list[str]) -> None:
        self._ledger.table = {"all": rows}

    def _load(
        self, run_id: str, path: str, rows: list[str], checked_s: float, is_same_agent: Callable[[], bool]
    ) -> None:
        if self._plan.job is Job.FOLLOWED:
            self._staged[run_id] = rows
            return
        self._ledger.table[run_id if self._plan.job is Job.APPEND else path] = rows
        if self._plan.job is Job.ARCHIVE:
            name = name_in(path)
            if changes := [at_s for at_s in self._ledger.changes[name] if at_s > checked_s]:
                self._ledger.archived.setdefault(name, []).append((changes[0], self._inbox.now_s()))
                self._ledger.swept[name] = self._ledger.swept.get(name, True) and is_same_agent()
            folder = self._inbox.root if self._plan.archives_below else self._inbox.top
            below = path.removeprefix(f"{self._inbox.root}/").removeprefix("archive/")
            self._inbox.move(path, f"{folder}/archive/{below}", by_job=True)

    def _bill(self, run_id: str, staged: dict[str, list[str]]) -> None:
        """Append the rows that were staged when the run began, and mark them as billed."""
        self._ledger.table.setdefault(run_id, []).extend(row for rows in staged.values() for row in rows)
        for load in staged:
            self._staged.pop(load, None)
