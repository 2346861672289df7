"""The jobs that a seed makes, and the changes that users make to them."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import date, timedelta
from typing import Any, Final

from tests.days.warehouse.specs import FATAL, NOT_YET, SKIP, Need, Spec, Window
from tests.days.warehouse.timetables import Timetable

ZONES: Final = ("UTC", "UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata")
HOURS: Final = (0, *range(3, 24))
POOL: Final = "warehouse"
SHARES: Final = {  # of the jobs with a feature. A project has little or much of each, so that rare pairs meet
    "after": (0.15, 0.6),
    "past": (0.15, 0.7),
    "catch_up": (0.2, 0.6),
    "command": (0.05, 0.05, 0.5),
    "for_each": (0.05, 0.05, 0.5),
}
_RULES: Final = [
    {"exit_code": FATAL, "action": "fail"},
    {"exit_code": NOT_YET, "action": "wait", "delay": "20m"},
]
_HOOK_RETRIES: Final = (
    {"count": 0},
    {"count": 2, "delay": "5m", "exponential_backoff": True, "max_delay": "1h", "rules": _RULES},
)
_ALERT: Final = {"team": "data", "sla_miss": [{"duration_threshold": "2h", "severity": "warning", "team": "data"}]}
_AUTOMATIC: Final = {"sla_miss": [{"auto_threshold": True}]}
_TOLD: Final = {"channels": ["slack://#data"], "severity": "warning", "team": "data"}
EXTRAS: Final[dict[str, Sequence[Any]]] = {
    "description": ["loads a table"],
    "labels": [{"tier": "gold"}],
    "params": [{"mode": {"type": "string", "default": "full", "description": "how to load"}}],
    "behavior.retry": [
        {"count": 1, "delay": "10m"},
        {"count": 2, "delay": "30m", "exponential_backoff": True, "max_delay": "1h", "rules": _RULES},
    ],
    "behavior.timeout": ["8h", "30h"],
    "behavior.queue_timeout": ["5h", "60h"],
    "behavior.on_agent_lost": ["rerun", "fail", "wait"],
    "behavior.start_within": ["2h"],
    "behavior.disable_after": [2, 4],
    "behavior.notify": [
        [{"on": "sla_miss", "config": config, **_TOLD}] for config in ({"after_tick": "3h"}, {"by": "07:00"})
    ],
    "behavior.webhook": [[{"on": "failure", "endpoints": [{"url": "http://hook.test/", "headers": {"A": "b"}}]}]],
    "task.timeout": ["6h"],
    "task.latest_only": [True],
    "task.for_each.at_once": [1, 2],
    "task.alert": [_ALERT, _AUTOMATIC],
    "metadata.scheduler": [
        {"pool": POOL},
        {"pool": POOL, "pool_slots": 2, "priority_weight": 5},
        {"queue": "night", "constraints": {"disk": "ssd"}},
    ],
    "metadata.airflow": [{"pool": POOL}, {"queue": "night"}],
}
HOOKS: Final[Sequence[tuple[dict[str, Any], ...]]] = (
    ({"instance": "publish", "hooktype": "post", "latest_only": True, "timeout": "1h", "alert": _ALERT},),
    ({"instance": "check", "hooktype": "pre", "allow_failure": True, "alert": _AUTOMATIC},),
    ({"instance": "page", "hooktype": "fail"},),
    ({"instance": "create", "hooktype": "setup"}, {"instance": "drop", "hooktype": "teardown"}),
    (
        {"instance": "branch", "hooktype": "post", "skip_exit_code": SKIP},
        {"instance": "join", "hooktype": "post", "after": ["branch"], "trigger_rule": "none_failed"},
    ),
)


class Author:
    """The author of a project's jobs. A job names only jobs before it, so there is no circle."""

    def __init__(self, rng: random.Random, today: date, *, workspaces: bool, followers: float | None = None) -> None:
        self._rng, self._today = rng, today
        self._tables: list[str] = []
        self._starts: dict[str, date] = {}
        self._later = random.Random(repr(rng.getstate()))  # for later keys, so that the seeds keep their stories
        self._revisions = random.Random(f"{rng.getstate()} revisions")
        self._numbers = self._revisions.sample(range(2, 1000), 998)
        self._sharing = 0.7 if workspaces else 0
        self._shares = {feature: rng.choice(shares) for feature, shares in SHARES.items()}
        self._shares |= {} if followers is None else {"after": followers}
        # The ticks of a job reach back to the earliest start_date of all the jobs that it has followed. The model
        # lacks that rule, so a job changes what it follows only if all have one date.
        self._one_start = today - timedelta(days=rng.randint(1, 4)) if self._chance(0.6) else None

    def new(self) -> Spec:
        """Return the first version of another job."""
        self._tables.append(f"t{len(self._tables)}")
        spec = Spec(self._tables[-1], format=self._rng.choice([1, 2, 3, 3, 3, 3]))
        for part in (self._schedule, self._window, self._needs, self._order, self._task, self._extras):
            spec = part(spec)
        return _valid(self._workspace(spec))

    def changed(self, spec: Spec) -> Spec:
        """Return the next version of a job."""
        parts: list[Callable[[Spec], Spec]] = [self._schedule] * 4 + [self._zone, self._window, self._needs]
        parts += [self._order, self._task, self._extras, lambda same: same]
        spec = replace(self._rng.choice(parts)(spec), version=spec.version + 1)
        return _valid(self._workspace(spec) if self._later.random() < 0.1 else spec)

    def revised(self, spec: Spec, today: date) -> Spec:
        """Return a version with another revision, which may be lower, or only with another date for it."""
        rng = self._revisions
        since = rng.choice([None, today - timedelta(days=rng.randint(0, 4))])
        return replace(spec, revision=rng.choice([spec.revision, *[self._numbers.pop()] * 5]), revision_since=since)

    def _chance(self, share: float) -> bool:
        return self._rng.random() < share

    def _has(self, feature: str) -> bool:
        return self._chance(self._shares[feature])

    def _earlier(self, spec: Spec) -> list[str]:
        return self._tables[: self._tables.index(spec.table)]

    def _schedule(self, spec: Spec) -> Spec:
        rng, is_new = self._rng, not (spec.timetable or spec.after)
        if not is_new and self._one_start is None:
            if spec.after:
                return spec
        elif self._earlier(spec) and (self._has("after") if is_new else self._chance(0.6 if spec.after else 0.1)):
            return replace(spec, timetable=None, after=rng.choice(self._earlier(spec)))
        start = self._starts.setdefault(spec.table, self._one_start or self._today - timedelta(days=rng.randint(1, 4)))
        hours = rng.choice([(rng.choice(HOURS),)] * 4 + [tuple(sorted(rng.sample(HOURS, 2))), (0, 6, 12, 18)])
        timetable = Timetable(start, hours, rng.choice([0, 0, 30]), zone=rng.choice(ZONES))
        day = self._today + timedelta(days=rng.randint(2, 9))
        variants: list[dict[str, Any]] = [{"every_h": rng.choice([9, 16, 36])}, {"workdays": True}, {"listed": True}]
        variants += [{"days_off": (day, day + timedelta(days=1))}, {"end": day + timedelta(days=3)}]
        return replace(spec, after="", timetable=replace(timetable, **rng.choice(variants + [{}] * 7)))

    def _zone(self, spec: Spec) -> Spec:
        timetable = spec.timetable and replace(spec.timetable, zone=self._rng.choice(ZONES))
        return replace(spec, timetable=timetable)

    def _window(self, spec: Spec) -> Spec:
        rng = self._rng
        if spec.format < 3:
            more = rng.choice([{}, {"truncate_to": "d", "offset": "-24h"}])
            return replace(spec, window=Window(hours=rng.choice([24, 48]), more=more))
        more = rng.choice([{}, {}, {"shift_by": "-1d"}, {"truncate_to": "h"}])
        sized = Window(days=rng.choice([1, 1, 2, 5]), zone=rng.choice(ZONES), more=more)
        return replace(
            spec, window=rng.choice([sized, sized, Window(hours=12), Window(), *[Window(incremental=True)] * 3])
        )

    def _needs(self, spec: Spec) -> Spec:
        rng, earlier = self._rng, self._earlier(spec)
        tables = rng.sample(earlier, min(len(earlier), rng.choice([0, 1, 1, 1, 2])))
        command = rng.choice(["file", "previous", "previous"]) if self._has("command") else ""
        limit = 1 if command == "previous" else spec.limit
        door = spec.format == 3 and self._chance(0.15)  # the templates of older formats lack the scheduled time
        return replace(spec, needs=tuple(map(self._need, tables)), command=command, door=door, limit=limit)

    def _need(self, table: str) -> Need:
        rng = self._rng
        rule = rng.choice(["all_success"] * 5 + ["none_failed"] * 2 + ["none_failed_min_one_success", "all_done"])
        more = rng.choice([{}, {"type": "intra"}, {"timeout": "50h"}, {"on_failure": "fail"}, {"on_failure": "skip"}])
        return Need(table, rule, rng.choice(["met", "met", "wait"]), more)

    def _order(self, spec: Spec) -> Spec:
        rng = self._rng
        overlap = rng.choice(["allow", "queue", "skip", "cancel_previous", *[""] * 8])
        limit = 1 if spec.command == "previous" else rng.choice([0, 0, 0, 1, 2])
        past, catch_up = self._has("past"), self._has("catch_up")
        needs_ticks = rng.choice(["", "", "", "all", "" if past or catch_up else "latest"])
        return replace(spec, past=past, catch_up=catch_up, needs_ticks=needs_ticks, limit=limit, overlap=overlap)

    def _task(self, spec: Spec) -> Spec:
        for_each = self._rng.choice(["fixed", "listed", "listed"]) if self._has("for_each") else ""
        hooks = self._rng.choice(HOOKS) if self._chance(0.25) else ()
        return replace(spec, for_each=for_each, skips=not for_each and self._chance(0.25), hooks=hooks)

    def _workspace(self, spec: Spec) -> Spec:
        if self._later.random() >= self._sharing:
            return replace(spec, workspace=False)
        hooks = [hook for hook in spec.hooks if hook["instance"] not in {"fetch", "send"}]
        fetch = {"instance": "fetch", "hooktype": "pre", "retry": self._later.choice(_HOOK_RETRIES)}
        return replace(spec, workspace=True, hooks=(*hooks, fetch, {"instance": "send", "hooktype": "post"}))

    def _extras(self, spec: Spec) -> Spec:
        extras = {key: self._rng.choice(values) for key, values in EXTRAS.items() if self._chance(0.13)}
        return replace(spec, extras=extras)


def _valid(spec: Spec) -> Spec:
    """Return a spec without the keys that the manual forbids beside its others."""
    forbidden = {
        "behavior.start_within": spec.catch_up,
        "task.for_each.at_once": not spec.for_each,
        "metadata.airflow": "metadata.scheduler" in spec.extras,
    }
    return replace(spec, extras={key: value for key, value in spec.extras.items() if not forbidden.get(key)})
