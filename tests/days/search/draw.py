"""The story of a seed. It imports nothing of prime.

Faults need several things to meet. So most actions of a story concern one job, and some come as short plots.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import replace

from tests.days.data import DAY
from tests.days.search.stories import FILES, ITEMS, MINUTE, Action, Job, Story


def story_of(seed: int) -> Story:
    """Return the story of a seed."""
    luck = random.Random(seed)
    jobs = tuple(_cursor_jobs(luck) if luck.random() < 0.1 else _daily_jobs(luck))
    return _story_with(luck, jobs)


def with_defaults(story: Story, seed: int) -> Story:
    """Return a story whose jobs often set only the required keys, and in which users also run loads by hand."""
    luck = random.Random(f"defaults {seed}")
    jobs = tuple(_before_its_load(job) if luck.random() < 0.25 else job for job in story.jobs)
    story = replace(story, jobs=_with_followed_times(jobs), files=luck.choice(("", "", *FILES)))
    plots = _Plots(luck, story)
    added = (replace(one, at=round(one.at, 3)) for one in (*plots.manual_runs(), *plots.overtaken_rebuild()))
    return replace(story, actions=tuple(sorted((*story.actions, *added), key=lambda action: action.at)))


def _before_its_load(job: Job) -> Job:
    """Return a daily report that is due before the load that it reads directly."""
    is_direct = job.kind == "report" and job.above == ("load",) and not (job.after or job.weekly)
    return replace(job, at=1) if is_direct else job


def _with_followed_times(jobs: tuple[Job, ...]) -> tuple[Job, ...]:
    times = {job.name: job.at for job in jobs}
    return tuple(replace(job, at=times[job.above[0]]) if job.after else job for job in jobs)


def conditional_story_of(seed: int) -> Story:
    """Return a story in which the loads, and some of the reports, have steps with `when`."""
    luck = random.Random(f"when {seed}")
    jobs = [replace(job, values=False) for job in _daily_jobs(luck)]  # steps return no single value
    for position, job in enumerate(jobs):
        if job.kind == "load" or (job.kind == "report" and luck.random() < 0.5):
            jobs[position] = replace(job, shape="steps", conditional=True)
    return _story_with(luck, tuple(jobs))


def rolling_story_of(seed: int) -> Story:
    """Return a story whose first load has a rolling window instead of a lookback, and often finds late rows.

    A day of that load has several ticks, so the user never marks, dismisses or edits it, or runs it by hand.
    """
    luck = random.Random(f"rolling {seed}")
    load, *others = _daily_jobs(luck)
    load = replace(load, rolls=luck.choice((1, 2)), lookback=0, compares=False, deletes=False)
    story = with_defaults(_story_with(luck, (load, *(replace(job, values=False) for job in others))), seed)
    left_out = ("mark", "dismiss", "edit", "restate", "run_by_hand")
    actions = [one for one in story.actions if one.job != load.name or one.what not in left_out]
    midnights = ((story.begin + night + 1) * DAY for night in range(story.nights))
    actions += (Action(midnight + 1.5, "late_rows", load.name) for midnight in midnights if luck.random() < 0.7)
    return replace(story, actions=tuple(sorted(actions, key=lambda action: action.at)))


def _story_with(luck: random.Random, jobs: tuple[Job, ...]) -> Story:
    begin, nights = 2, luck.choice((2, 2, 3, 3, 4))
    if any(job.weekly for job in jobs):  # its first tick is on day 7
        begin, nights = luck.choice(((5, 2), (5, 3), (6, 2)))
    story = Story(jobs, (), begin, nights, alerts=luck.random() < 0.5, spares_mail=luck.random() < 0.6)
    actions = sorted(_Plots(luck, story).actions(), key=lambda action: action.at)
    story = replace(story, repairs_all=luck.random() < 0.4)
    return replace(story, actions=tuple(replace(action, at=round(action.at, 3)) for action in actions))


def _daily_jobs(luck: random.Random) -> Iterator[Job]:
    """Yield one or two loads, and some of a rebuild, a report, a weekly report and a mail."""
    last = _load(luck, "load", 2)
    yield last
    others: tuple[str, ...] = ()
    if luck.random() < 0.1:
        yield _load(luck, "other", luck.choice((1.75, 2)))
        others = ("other",)
    has_build = luck.random() < 0.45
    if has_build:
        after = luck.random() < 0.3
        last = Job("build", "build", 2 if after else 3, ("load", *others), after=after)
        others = ("load",) if luck.random() < 0.15 else ()
        yield last
    if has_build or others or luck.random() < 0.7:
        last = _report(luck, "report", last, others)
        yield last
    if luck.random() < 0.08:
        on_stale = luck.choice(("", "run"))
        yield Job("weekly", "report", 6, (luck.choice(("load", last.name)),), weekly=True, on_stale=on_stale)
    elif luck.random() < 0.35:
        after = luck.random() < 0.8
        yield Job("mail", "mail", last.at if after else 5, (last.name,), after=after)


def _load(luck: random.Random, name: str, at: float) -> Job:
    shape = luck.choice(("task", "task", "task", "steps", "steps", "items"))
    lookback = luck.choice((0, 0, 1, 2, 2))
    compares = luck.random() < 0.4
    deletes = compares or luck.random() < 0.5
    stages = shape == "steps" and luck.random() < 0.4
    return Job(name, "load", at, shape=shape, lookback=lookback, deletes=deletes, compares=compares, stages=stages)


def _report(luck: random.Random, name: str, above: Job, others: tuple[str, ...]) -> Job:
    after = luck.random() < 0.4
    namespace = "team" if luck.random() < 0.1 else "main"
    can_take_value = above.shape == "task" and not others and namespace == above.namespace
    return Job(
        name,
        "report",
        above.at if after else 4,
        (above.name, *others),
        after=after,
        shape=luck.choice(("task",) * 6 + ("steps", "items")),
        values=can_take_value and luck.random() < 0.3,
        on_stale=luck.choice(("", "run")),
        deletes=luck.random() < 0.3,
        namespace=namespace,
        compares=luck.random() < 0.15,
    )


def _cursor_jobs(luck: random.Random) -> Iterator[Job]:
    """Yield a cursor with the jobs that take its batches, or with a rebuild of its table."""
    yield Job("load", "cursor", 2)
    if luck.random() < 0.6:
        yield Job("clean", "batch", 2, ("load",), after=True, values=True)
        if luck.random() < 0.5:
            yield Job("store", "batch", 2, ("clean",), after=True, values=True)
    else:
        yield Job("build", "build", 3, ("load",))
        yield Job("report", "report", 4, ("build",), on_stale=luck.choice(("", "run")))


class _Plots:
    """Draws the actions of a story. A plot takes a job, and the midnight that begins its night."""

    def __init__(self, luck: random.Random, story: Story) -> None:
        self._luck = luck
        self._story = story
        self._loads = [job for job in story.jobs if job.kind == "load"]

    def actions(self) -> Iterator[Action]:
        """Yield the actions, in any order."""
        luck, story = self._luck, self._story
        midnights = [(story.begin + night + 1) * DAY for night in range(story.nights)]
        for load in self._loads:
            for midnight in midnights:
                if load.lookback and luck.random() < (0.35 if load.compares else 0.6):
                    day = luck.choice((None, None, self._past_day(midnight)))
                    yield Action(midnight + 1.5, "late_rows", load.name, day)
        if story.spares_mail and story.jobs[-1].kind == "mail" and luck.random() < 0.8:
            yield Action(story.begin * DAY + 13, "dismiss", "mail")
        plots: dict[Callable[[Job, int], Iterator[Action]], int] = {
            self._failure: 6,
            self._slow_run: 4,
            self._revisions: 4,
            self._correction: 3,
            self._mark_of_a_partial_run: 2,
            self._repair: 3,
            self._failover: 2,
            self._edits: 3,
            self._read_during_a_reload: 2,
        }
        favourite = luck.choice((story.jobs[0], *story.jobs))
        for plot in luck.choices(list(plots), list(plots.values()), k=luck.choice((1, 2, 3, 3, 4, 5))):
            job = favourite if luck.random() < 0.6 else luck.choice(story.jobs)
            yield from plot(job, luck.choice((midnights[0], *midnights)))
        yield from self._half_a_table(midnights[-1])

    def manual_runs(self) -> Iterator[Action]:
        """Yield up to two manual runs of a load. Some are slow, so that they overlap the scheduled runs.

        Only ticks hand their outputs on, so a manual run cannot load rows for a job that reads values.
        """
        luck, story = self._luck, self._story
        returning = {name for job in story.jobs if job.values for name in job.above}
        loads = [load for load in self._loads if load.name not in returning]
        for _ in range(luck.choice((0, 0, 1, 1, 2)) if loads else 0):
            load, midnight = luck.choice(loads), (story.begin + luck.randrange(story.nights) + 1) * DAY
            at, day = self._user_time(midnight), self._past_day(midnight)
            yield Action(at, "run_by_hand", load.name, day, hours=luck.choice((0, 0, 0, 1.5)))

    def overtaken_rebuild(self) -> Iterator[Action]:
        """Sometimes yield a rebuild that is still running after the last night, so that no later one hides its data."""
        story = self._story
        if any(job.kind == "build" for job in story.jobs) and self._luck.random() < 0.3:
            yield Action((story.begin + story.nights - 1) * DAY, "slow", "build", hours=26)

    def _half_a_table(self, midnight: int) -> Iterator[Action]:
        """Yield a reload with equal rows that has deleted its day when a rebuild begins.

        It comes in the last night, because the next rebuild would fill the hole by itself.
        """
        load = self._story.jobs[0]
        build = next((job for job in self._story.jobs if job.kind == "build" and not job.after), None)
        if not load.compares or build is None or self._luck.random() < 0.5:
            return
        if load.lookback and self._luck.random() < 0.6:
            yield Action(midnight, "fail", load.name, hours=8, how="old")
        else:
            yield Action(midnight, "slow", load.name, hours=1.5, how="old")  # the rebuild waits for only an hour
            yield Action(midnight + build.at - MINUTE / 2, "reload_equal", load.name, self._past_day(midnight))

    def _past_day(self, midnight: int) -> int:
        """Return one of the last days whose ticks were due before a night."""
        return max(0, midnight // DAY - self._luck.choice((2, 2, 3, 4)))

    def _user_time(self, midnight: int) -> float:
        """Return a time for a command: mostly by day, and sometimes while the jobs of the night run."""
        luck = self._luck
        if luck.random() < 0.7:
            return midnight + luck.randrange(9, 22)
        return midnight + luck.choice(self._story.jobs).at + luck.choice((-1.5, -0.5, 0.5, 1.5, 2.5)) * MINUTE

    def _tasks_of(self, job: Job) -> str:
        """Return which tasks of a job an action is about."""
        luck = self._luck
        age = luck.choice(("", "new", "old", "old") if job.lookback else ("", "", "new", "old"))
        roles = {"steps": ("fetch", "store", "store"), "items": ITEMS}.get(job.shape, ("",))
        return f"{age} {luck.choice(roles)}".strip()

    def _failure(self, job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        begin = midnight - 12 if luck.random() < 0.15 else midnight  # also in the first backfill
        hours = luck.choice((8, 8, 8, 20, 32, 96))
        yield Action(begin, "fail", job.name, hours=hours, how=self._tasks_of(job))
        if luck.random() < 0.3:
            dismissed = luck.choice((job, job, self._story.jobs[-1]))
            yield Action(midnight + luck.choice((9, 22)), "dismiss", dismissed.name, how=luck.choice(("", "oldest")))
        if luck.random() < 0.3:
            yield from self._repair(job, midnight)

    def _slow_run(self, job: Job, midnight: int) -> Iterator[Action]:
        hours = self._luck.choice((0, 0, 0.1, 1.5, 3, 26))
        yield Action(midnight, "slow", job.name, hours=hours, how=self._tasks_of(job))

    def _revisions(self, job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        if job.kind in ("cursor", "batch"):  # their rows cannot be written again
            return
        job = luck.choice([job, *(one for one in self._story.jobs if one.kind == "build")])
        at = self._user_time(midnight)
        recent = midnight // DAY - luck.randrange(2)
        for since in luck.choice(((None,), (recent,), (None, recent), (None, recent), (recent, None))):
            yield Action(at, "revise", job.name, since)
            at += luck.choice((0.1, 0.1, 1))
        readers = [one for one in self._story.jobs if job.name in one.above]
        if luck.random() < 0.6:
            yield Action(at, "repair_job", luck.choice((job, *readers, *readers)).name, how="--stale")

    def _edits(self, job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        if job.kind not in ("load", "report"):  # the others have no record of codes, or never run a day again
            return
        at = self._user_time(midnight - DAY * luck.randrange(2))
        at = max(at, self._story.begin * DAY + 13)
        for edit in luck.choice((("other",), ("tidy",), ("other", ""), ("tidy", "other"))):
            yield Action(at, "edit", job.name, how=edit)
            if luck.random() < 0.3:
                yield Action(at + 0.01, "restate", job.name)
            at += luck.choice((0.1, 12, 24))

    def _read_during_a_reload(self, _job: Job, midnight: int) -> Iterator[Action]:
        """Yield a reload with equal rows, which is at work when another job is due."""
        luck = self._luck
        if not self._loads:
            return
        load = luck.choice(self._loads)
        if load.lookback and luck.random() < 0.5:
            yield Action(midnight, "slow", load.name, hours=luck.choice((1.5, 3)), how="old")
        else:
            reader = luck.choice(self._story.jobs[1:] or self._story.jobs)
            at = midnight + reader.at + luck.choice((-0.5, 0.5, 1.5)) * MINUTE
            day = luck.choice((self._past_day(midnight), self._past_day(midnight + DAY)))
            yield Action(at, "reload_equal", load.name, day)

    def _correction(self, _job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        if not self._loads:
            return
        at, load, day = self._user_time(midnight), luck.choice(self._loads), self._past_day(midnight)
        if luck.random() < 0.4:
            yield Action(at, "mark", load.name, day)
        else:
            yield Action(
                at,
                luck.choice(("reload", "reload", "reload_equal")),
                load.name,
                day,
                how=luck.choice(("", "--downstream")),
            )

    def _mark_of_a_partial_run(self, _job: Job, midnight: int) -> Iterator[Action]:
        """Yield a mark on a load whose last step or item is still running, or has failed."""
        if not self._loads:
            return
        load = self._luck.choice(self._loads)
        day = self._luck.choice((midnight // DAY - 1, max(0, midnight // DAY - 1 - load.lookback)))
        last = {"steps": "store", "items": ITEMS[-1]}.get(load.shape, "")
        yield Action(midnight, self._luck.choice(("slow", "slow", "fail")), load.name, day, hours=3, how=last)
        yield Action(midnight + load.at + 0.5, "mark", load.name, day)

    def _repair(self, job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        at = self._user_time(midnight)
        if luck.random() < 0.6:
            yield Action(at, "repair", luck.choice(("", job.name)), how=luck.choice(("", "first", "all")))
        else:
            day = luck.choice((None, self._past_day(midnight + DAY)))
            yield Action(at, "repair_job", job.name, day, how=luck.choice(("", "--stale")))
        yield Action(at + 0.5, "look")

    def _failover(self, job: Job, midnight: int) -> Iterator[Action]:
        luck = self._luck
        at = midnight + job.at + luck.uniform(-0.2, 4) * MINUTE
        if luck.random() < 0.25:
            yield Action(at, "outage", hours=luck.choice((3, 27)))
        else:
            yield Action(at, "failover", how=luck.choice(("", "power")))
