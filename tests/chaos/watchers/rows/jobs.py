"""The jobs of a plan, and what their tasks do. A task reads when it starts, and writes when it ends."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Final

from tests.chaos.engine import Work
from tests.chaos.watchers.rows.oracle import name_in
from tests.chaos.watchers.rows.senders import Inbox
from tests.chaos.watchers.rows.stories import Job, Plan
from tests.chaos.watchers.stories import Source
from tests.chaos.watchers.work import WatchEngine, Workload

FOLLOWER: Final = "bill"
SINCE: Final = "2026-02-01"
_TAKES_S: Final = (1, 4, 20, 45)

Commit = Callable[[], object]


def specs(plan: Plan, inbox: Inbox, version: int) -> list[dict[str, object]]:
    """Return a version of the plan's jobs."""
    story = plan.story
    files: dict[str, object] = {"pattern": f"{inbox.root}/{plan.pattern}", "every": f"{story.every_s:g}s"}
    files |= {"backlog": story.backlog} | ({"since": SINCE} if plan.has_since else {})
    files |= {"exclude": "archive"} if plan.archives_below and plan.excludes else {}
    event = {} if plan.job is Job.FOLDER else {"EVENT": "{{ toJson .params.event }}"}
    jobs = [_spec(plan, "job", {"files": files}, event | {"VERSION": str(version)}, is_serial=story.serial)]
    if plan.job is Job.FOLLOWED:
        jobs.append(_spec(plan, FOLLOWER, {"success": "job"}, {}, is_serial=plan.limits_follower))
    return jobs


def _spec(plan: Plan, name: str, trigger: object, config: dict[str, str], *, is_serial: bool) -> dict[str, object]:
    behavior = {"retry": {"count": 0}} | ({"max_active_runs": 1} if is_serial else {})
    task = {"name": "shell", "executor": "process", "config": config | {"SCRIPT": "true"}}
    spec = {"version": 3, "name": name, "owner": "me", "env": {"WORK": name}, "behavior": behavior}
    return spec | {"trigger": trigger, "task": task}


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
            commit = partial(self._load, run_id, event["path"], rows, self._last_check_s(event))
        else:
            self._ledger.failed.add(name_in(event["path"]))
            self.without_file.add(run_id)
            engine.host.later(0.2, engine.exit, work, 1)
            return
        self._note(f"run {run_id[:8]} starts: {commit.func.__name__}{commit.args}")
        can_fail = environment["WORK"] != FOLLOWER
        engine.host.later(self._rng.choice(_TAKES_S), self._finish, engine, work, commit, can_fail)

    def _last_check_s(self, event: dict[str, str]) -> float:
        """Return the time after which only a listing can see a change. An agent checks a local file before its task."""
        if self._inbox.is_bucket:
            return datetime.fromisoformat(event["modified"]).timestamp() + 0.001
        return self._inbox.now_s() - 1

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

    def _load(self, run_id: str, path: str, rows: list[str], checked_s: float) -> None:
        if self._plan.job is Job.FOLLOWED:
            self._staged[run_id] = rows
            return
        self._ledger.table[run_id if self._plan.job is Job.APPEND else path] = rows
        if self._plan.job is Job.ARCHIVE:
            name = name_in(path)
            later = [at_s for at_s in self._ledger.changes[name] if at_s > checked_s]
            if later and name not in self._ledger.swept:
                self._ledger.swept[name] = later[0], self._inbox.now_s()
            folder = self._inbox.root if self._plan.archives_below else self._inbox.top
            self._inbox.move(path, f"{folder}/archive/{path.rpartition('/')[2]}")

    def _bill(self, run_id: str, staged: dict[str, list[str]]) -> None:
        """Append the rows that were staged when the run began, and mark them as billed."""
        self._ledger.table.setdefault(run_id, []).extend(row for rows in staged.values() for row in rows)
        for load in staged:
            self._staged.pop(load, None)
