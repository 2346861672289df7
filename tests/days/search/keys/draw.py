"""Draws a story about families from a seed. It imports nothing from prime."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Final

from tests.days.data import DAY
from tests.days.search.keys.stories import KeyAction, KeyJob, KeyStory
from tests.days.search.stories import MINUTE, NOON

MANY_KEYS: Final = (22, 24)  # a tick record merges its stale roots beyond 20
WEIGHTS: Final = {
    "signup": 6,
    "offboarding": 5,
    "closure": 3,
    "mistake": 3,
    "renaming": 2,
    "recreation": 2,
    "slow_total": 2,
    "failure": 5,
    "slow_task": 2,
    "late_rows": 3,
    "reload": 3,
    "empty_day": 1,
    "pause": 1,
    "revision": 1,
    "repair": 2,
    "failover": 1,
}


def key_story_of(seed: int) -> KeyStory:
    """Return a seed's story. Odd seeds have the on-call user, and every eleventh has more than 20 keys.

    Every seventh feeds an incremental dbt model.
    """
    random = Random(f"keys {seed}")
    is_large = seed % 11 == 10
    has_model = seed % 7 == 3 and not is_large
    story = KeyStory(
        jobs=_large_project(random) if is_large else _dbt_project(random) if has_model else _project(random),
        actions=(),
        keys=random.randint(*MANY_KEYS) if is_large else random.choice((1, 2, 2, 3)),
        begin=1 if is_large else random.randint(1, 2),
        nights=random.randint(1, 2) if is_large else random.choice((2, 2, 3)),
        listed=random.random() < 0.25,
        catches_up=random.random() < 0.15,
        repairs_all=random.random() < 0.4,
        on_call=seed % 2 == 1,
        channel=random.choice(("slack", "webhook")),
    )
    plot = _Plot(random, story)
    episodes = random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=random.randint(3, 7))
    for episode in ["late_rows"] * is_large + ["outage"] * has_model + episodes:
        getattr(plot, episode)()
    end = (story.begin + story.nights + 1) * DAY - 2
    actions = sorted((action for action in plot.actions if action.at < end), key=lambda action: action.at)
    return replace(story, actions=tuple(actions))


def _project(random: Random) -> tuple[KeyJob, ...]:
    jobs = [KeyJob("load", "load", 2, lookback=random.choice((0, 0, 1, 2)), compares=random.random() < 0.4)]
    if random.random() < 0.15:
        jobs.append(KeyJob("build", "build", 3, ("load",)))
    if random.random() < 0.6:
        report = _reader(random, "report", 4, jobs[-1])
        if random.random() < 0.2:
            jobs.insert(0, KeyJob("rates", "load", 1, shared=True))
            report = replace(report, above=(*report.above, "rates"))
        jobs.append(report)
    last = jobs[-1]
    total = _reader(random, "total", 5, last, shared=True)
    if last.period == 1 and random.random() < 0.15:
        total = KeyJob("total", "build", 5, total.above, shared=True, all_done=total.all_done)
    jobs.append(total)
    if total.period == 1 and random.random() < 0.15:
        jobs.append(KeyJob("share", "report", 6, ("load", "total"), on_stale=random.choice(("", "run"))))
    if random.random() < 0.25:
        is_follower = random.random() < 0.5
        jobs.append(KeyJob("mail", "mail", 2 if is_follower else 6, ("load",), after=is_follower))
    if random.random() < 0.25:
        jobs.append(KeyJob("copy", "build", 2))
    return tuple(jobs)


def _dbt_project(random: Random) -> tuple[KeyJob, ...]:
    return (
        KeyJob("load", "load", 2),
        KeyJob("total", "build", 5, ("load",), shared=True, all_done=random.random() < 0.8, incremental=True),
        KeyJob("share", "report", 6, ("load", "total")),
    )


def _large_project(random: Random) -> tuple[KeyJob, ...]:
    jobs = [KeyJob("load", "load", 2, lookback=1, compares=random.random() < 0.8)]
    if random.random() < 0.3:
        jobs.append(replace(_reader(random, "report", 4, jobs[-1]), period=1))
    return (*jobs, replace(_reader(random, "total", 5, jobs[-1], shared=True), period=1))


def _reader(random: Random, name: str, at: int, upstream: KeyJob, *, shared: bool = False) -> KeyJob:
    is_follower = not shared and upstream.kind != "build" and random.random() < 0.4
    reads = random.choice(("tables", "inferred") if upstream.kind == "build" else ("tables", "inferred", "values"))
    return KeyJob(
        name,
        "report",
        upstream.at if is_follower else at,
        (upstream.name,),
        shared=shared,
        after=is_follower,
        period=3 if not is_follower and random.random() < 0.2 else upstream.period,
        reads=reads,
        all_done=shared and reads != "inferred" and random.random() < 0.45,
        on_stale=random.choice(("", "run")),
        compares=upstream.compares and random.random() < 0.5,
    )


class _Plot:
    """The actions of a story. Each public method adds an episode. Most involve the same key and night."""

    def __init__(self, random: Random, story: KeyStory) -> None:
        self._random = random
        self._story = story
        self._keys = story.first_keys
        self._main_key = random.choice(self._keys)
        self._nights = range(story.begin + 1, story.begin + story.nights + 1)
        self._main_night = random.choice(self._nights)
        self.actions: list[KeyAction] = []

    def _add(self, at: float, what: str, key: str = "", **details) -> None:
        self.actions.append(KeyAction(round(at, 3), what, key, **details))

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _key(self) -> str:
        return self._main_key if self._chance(0.6) else self._random.choice(self._keys)

    def _job(self) -> str:
        return "load" if self._chance(0.4) else self._random.choice(self._story.jobs).name

    def _night(self) -> int:
        return self._main_night if self._chance(0.5) else self._random.choice(self._nights)

    def _past_day(self, at: float) -> int:
        return max(0, int((at - 2) // DAY) - self._random.choice((1, 1, 2, 3)))

    def _time(self) -> float:
        """Return a time during a backfill or repair, during or between the night's jobs, or in the daytime."""
        random = self._random
        soon = random.choice((0.5, 1.5, 2.5)) * MINUTE
        if self._chance(0.25):
            repairs = [action.at for action in self.actions if action.what in ("reload", "backfill", "repair")]
            return random.choice([self._story.begin * DAY + NOON + MINUTE, *repairs]) + soon
        if self._chance(0.6):
            return self._night() * DAY + random.choice(self._story.jobs).at + random.choice((soon, 0.5))
        return self._night() * DAY + random.choice((-3, 7, 10, 15)) + 0.25

    def _after(self, at: float) -> float:
        return at + self._random.choice((0.7 * MINUTE, 0.2, 3.1, 9.1, 24.1))

    def signup(self) -> None:
        at, key = self._time(), f"new{len(self._keys)}"
        self._keys.append(key)
        if self._chance(0.5):
            self._main_key = key
        first = self._random.choice((None, None, self._past_day(at), int(at // DAY)))
        self._add(at, "add", key, day=first)
        if first and self._chance(0.4):
            self._add(self._after(at), "add", key, day=first + self._random.choice((-1, -1, 1)))
        if self._chance(0.4):
            self._add(self._after(at), "backfill", key, how=self._random.choice(("", "--downstream")))

    def offboarding(self, at: float | None = None, key: str = "") -> None:
        at, key = at or self._time(), key or self._key()
        last = self._past_day(at) + self._chance(0.2)
        self._add(at, "remove", key, day=last)
        if self._chance(0.3):
            self._add(self._after(at), "discover")
        if self._chance(0.4):
            self._add(self._after(at), "add", key, how="--reactivate")
        elif self._chance(0.3):
            self._add(self._after(at), "remove", key, day=max(0, last + self._random.choice((-1, 1))))

    def closure(self) -> None:
        """Close a customer whose source disappears, and then fix a bug for all of them."""
        at = self._time()
        self._add(at, "close", self._key(), day=self._past_day(at))
        for _fix in range(self._random.choice((1, 1, 2))):
            at = self._after(at)
            self._add(at, "revise", job="load" if self._chance(0.6) else self._job())

    def renaming(self) -> None:
        old, new = self._key(), f"new{len(self._keys)}"
        self._keys.append(new)
        self._add(self._night() * DAY + self._random.choice((-3, 10, 15)) + 0.4, "rename", old, how=new)

    def recreation(self) -> None:
        at = self._random.choice(self._nights) * DAY + self._random.choice((-6, -6, 11))
        self._add(at, "recreate", how=self._random.choice(("", "edited", "edited")))

    def outage(self) -> None:
        """Restate an old day, lose the next night's loads, and refresh the model before they are repaired."""
        at, key = self._night() * DAY, self._key()
        self._add(at - 4, "late_rows", key)
        self._add(at - 4, "reload", key, job="load", day=0, how="--downstream" if self._chance(0.7) else "")
        self._add(at, "fail", "" if self._chance(0.7) else key, job="load", hours=12, how="new")
        self._add(at + 9, "refresh", how=self._random.choice(("", "--all")))

    def mistake(self, at: float | None = None, key: str = "") -> None:
        at, key = at or self._time(), key or self._key()
        self._add(at, "forget", key)
        if self._chance(0.3):
            self._add(self._after(at), "add", key)

    def failure(self) -> None:
        at, key, job = self._night() * DAY, self._key(), self._job()
        if self._chance(0.15):
            at = self._story.begin * DAY + NOON  # the first backfill
        hours, ticks = self._random.choice((7, 7, 20, 31)), self._random.choice(("", "", "new", "old"))
        self._add(at, "fail", key if self._chance(0.9) else "", job=job, hours=hours, how=ticks)
        reaction_at = at + self._random.choice((4.6, 7.1, 7.1, 19))
        if self._chance(0.3):
            self.offboarding(reaction_at, key)
        elif self._chance(0.15):
            self.mistake(reaction_at, key)
        elif self._chance(0.3):
            self._add(reaction_at, "dismiss", key, job=job)

    def slow_task(self) -> None:
        self._add(self._night() * DAY, "slow", self._key(), job=self._job(), hours=self._random.choice((0.8, 3.7, 8.4)))

    def late_rows(self) -> None:
        at = self._night() * DAY + 0.5
        self._add(at, "late_rows", self._key())
        if self._chance(0.5):  # another key's unchanged reload may then finish last
            self._add(at, "slow", self._random.choice(self._keys), job="load", hours=0.1, how="old")

    def slow_total(self) -> None:
        """Change or load a key while the fan-in is running."""
        night, key = self._night(), self._key()
        at = night * DAY + 5.3
        self._add(at - 1, "slow", job="total", hours=1.5, how="new")
        if self._chance(0.3):
            self.offboarding(at, key)
            return
        key = f"new{len(self._keys)}"
        self._keys.append(key)
        self._add(at - self._random.choice((0, 2)), "add", key, day=night - 1)
        self._add(at, "backfill", key)

    def reload(self) -> None:
        at, key = self._time(), self._key()
        if self._chance(0.7):
            self._add(at, "late_rows", key)
        how = self._random.choice(("", "", "--downstream"))
        self._add(at, "reload", key if self._chance(0.7) else "", job="load", day=self._past_day(at), how=how)

    def empty_day(self) -> None:
        if any(job.period > 1 or job.kind == "build" for job in self._story.jobs):
            return  # only the user can decide about a tick that was skipped with part of its input
        night, key = self._night(), self._key()
        self._add(night * DAY, "empty", key, day=night - 1)
        if self._chance(0.6):
            self._add(night * DAY + 11, "reload", key, job="load", day=night - 1)

    def pause(self) -> None:
        night, key = self._night(), self._key()
        self._add(night * DAY, "disable", key, job="load", day=night - 1)
        self._add(night * DAY + 9, "enable", key, job="load")

    def revision(self) -> None:
        self._add(self._time(), "revise", job=self._job())

    def repair(self) -> None:
        self._add(self._time(), "repair", how=self._random.choice(("", "first", "all")))

    def failover(self) -> None:
        self._add(self._time(), "failover", how=self._random.choice(("", "power")))
