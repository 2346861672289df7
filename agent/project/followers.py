"""What a job takes from the job in its `schedule.after`: the window, the time zone, and which ticks it needs.

Any file of the project can define that job. The result is a generated `this.yaml`, which ranks above the files that
both jobs inherit from, and below those that only the follower does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from agent.jobspec.errors import Position, Problem, Severity
from agent.project.job_digests import JobTexts
from agent.project.jobs_files import Defined, as_yaml

if TYPE_CHECKING:
    from agent.jobspec.files.project import WindowPreset
    from agent.project.job_timing import Timing

CHAIN_MAX: Final = 200  # of jobs with `after` that are resolved in one call (P12)
_MAY_FOLLOW: Final = re.compile(r"""\bafter["']?\s*:""")
_OF_WINDOW: Final = ("size", "shift_by", "offset", "truncate_to")
_NEEDS_ALL: Final = {"needs_ticks": "all"}
_CURES: Final = {
    "window": "set its own, such as `window: 1d`, or write `window: null` if it needs none",
    "time zone": "set its `timezone`",
}
_PYTHON_CURES: Final = {
    "window": 'pass the `window` argument, such as window="1d", or window=None if it needs none',
    "time zone": "pass the `timezone` argument",
}

Parents = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class WrittenProject:
    """A project whose followers have inherited nothing yet.

    Attributes:
        searches: each returns some of its jobs. A later one is slower, and is called only if a job is still missing.
        unread: the files with errors that the searches have found.
    """

    name: str
    presets: Mapping[str, WindowPreset]
    searches: Sequence[Callable[[], Iterable[JobTexts]]]
    unread: Sequence[str]


class Following(NamedTuple):
    """A job's `this.yaml` files, including the generated one. problem: why something could not be inherited."""

    parents: Parents
    problem: Problem | None = None


class _Unknown(Exception):
    """The followed job's window or time zone is not known."""

    def __init__(self, message: str, severity: Severity) -> None:
        super().__init__(message)
        self.severity = severity


class Followers:
    """The resolver for one project folder. It keeps each result. is_complete: it has found every followed job."""

    def __init__(self, project: Callable[[], WrittenProject]) -> None:
        self.is_complete = True
        self._project = cache(project)
        self._files: dict[str, JobTexts] = {}  # those that are known, by job name
        self._defined: dict[str, Defined] = {}  # by path
        self._searched = 0
        self._results: dict[str, Following] = {}  # by path
        self._timings: dict[tuple[str, Parents], Timing] = {}
        self._depth = 0

    def add(self, jobs: Iterable[tuple[JobTexts, Defined]]) -> None:
        """Note the jobs of a jobs file or a prime.yaml."""
        for file, defined in jobs:
            self._files[defined.name] = file
            self._defined[file.path] = defined

    def following(self, file: JobTexts) -> Following:
        """Return what a job inherits from. Raises nothing."""
        parents = tuple(file.parents)
        if not (_MAY_FOLLOW.search(file.text) or any(_MAY_FOLLOW.search(text) for _path, text in parents)):
            return Following(parents)
        if file.path not in self._results:
            self._results[file.path] = Following(parents)  # for a cycle, which other checks report
            self._depth += 1
            self._results[file.path] = self._resolve(file, parents)
            self._depth -= 1
        return self._results[file.path]

    def _resolve(self, file: JobTexts, parents: Parents) -> Following:
        job = self._timing(file, parents)
        if not job.after:
            return Following(parents)
        keys: dict[str, Any] = {"behavior": _NEEDS_ALL} if self._needs_each_batch(job) else {}
        own, problem = parents, None
        if _lacking(self._timing(file, ())):
            upstream = self._file(job.after)
            own = tuple(parent for parent in parents if upstream is None or parent not in upstream.parents)
            try:
                keys |= self._inherited(file, job, self._timing(file, own), upstream)
            except _Unknown as unknown:
                problem = self._problem(file, job.position, str(unknown), unknown.severity)
        if not keys:
            return Following(parents, problem)
        rank = next((index for index, parent in enumerate(parents) if parent not in own), len(parents))
        return Following((*parents[:rank], (file.path, as_yaml(keys)), *parents[rank:]), problem)

    def _needs_each_batch(self, reader: Timing) -> bool:
        """Return whether a job gets the batches of a cursor, and has neither `needs_ticks` nor `state` itself.

        In `poll -> clean -> store`, only `poll` has state, and each job takes the value of the one that it runs after.
        No later run repeats a batch, so `clean` and `store` need all their ticks.
        """
        if reader.has_state or reader.has_needs_ticks:
            return False
        for _ in range(CHAIN_MAX):
            name = reader.after.removeprefix(f"{self._project().name}/")
            if name not in reader.inputs or (producer := self._file(name)) is None:
                return False
            reader = self._timing(producer, tuple(producer.parents))
            if reader.has_state:
                return True
        return False

    def _inherited(self, file: JobTexts, job: Timing, own: Timing, upstream: JobTexts | None) -> dict[str, Any]:
        """Return the keys for a job's window and time zone. Raises _Unknown.

        job: with all that it inherits. own: without what the upstream job inherits too.
        """
        if not (lacking := _lacking(own)):
            return {}
        followed = self._followed(file, job.after, upstream, lacking)
        if followed is None:
            return {}
        keys: dict[str, Any] = {}
        window: dict[str, str] = {}
        if "window" in lacking and followed.has_length:
            if followed.version != job.version and not followed.window.preset:
                message = f"the window of {job.after} uses version {followed.version} rules"
                raise _Unknown(f"{message}; {self._cure(file, 'window')}", Severity.WARNING)
            names = ("preset",) if followed.window.preset else _OF_WINDOW  # a blank one replaces a shared default
            window = {name: getattr(followed.window, name) for name in names}
            if not job.has_state:
                keys["behavior"] = _NEEDS_ALL
        zone = self._zone(followed)
        if "time zone" in lacking and (zone != job.zone or followed.window.location):
            keys["schedule"] = {"location": zone}
            window |= {} if own.window.preset or "preset" in window else {"location": zone}
        return keys | ({"task": {"window": window}} if window else {})

    def _followed(self, file: JobTexts, name: str, upstream: JobTexts | None, lacking: list[str]) -> Timing | None:
        """Return a followed job with what it inherits itself. None: the follower can do without. Raises _Unknown."""
        cure = self._cure(file, lacking[0])
        if self._depth > CHAIN_MAX:
            raise _Unknown(f"more than {CHAIN_MAX} chained jobs inherit their window; {cure}", Severity.ERROR)
        if upstream is not None:
            followed = self._timing(upstream, self.following(upstream).parents)
            if not followed.is_valid:
                raise _Unknown(f"the window of {name} is unknown, because that job has errors", Severity.ERROR)
            return followed
        if self._is_in_project(name) and (unread := self._project().unread):
            raise _Unknown(f"the window of {name} is unknown, because {unread[0]} has errors", Severity.ERROR)
        if file.path in self._defined and not self._defined[file.path].has_run:
            return None
        lacks = f"{name} is not in this project's folder, so its {' and '.join(lacking)} cannot be inherited"
        raise _Unknown(f"{lacks}; {cure}", Severity.WARNING)

    def _zone(self, job: Timing) -> str:
        """Return the time zone of a job's days."""
        from agent.jobspec.bundle import find_preset

        preset = find_preset(self._project().presets, job.window.preset)
        return (preset and preset.window.location) or job.zone

    def _cure(self, file: JobTexts, lacking: str) -> str:
        is_python = file.path in self._defined and self._defined[file.path].is_python
        return (_PYTHON_CURES if is_python else _CURES)[lacking]

    def _problem(self, file: JobTexts, position: Position, message: str, severity: Severity) -> Problem:
        if file.path in self._defined:
            return self._defined[file.path].problem("schedule.after", message, severity)
        return Problem(*position, "schedule.after", message, severity)

    def _timing(self, file: JobTexts, parents: Parents) -> Timing:
        from agent.project.job_timing import timing_of

        if (file.path, parents) not in self._timings:
            keywords = self._defined[file.path].keywords if file.path in self._defined else None
            self._timings[file.path, parents] = timing_of(file, parents, keywords)
        return self._timings[file.path, parents]

    def _is_in_project(self, name: str) -> bool:
        return "/" not in name.removeprefix(f"{self._project().name}/")

    def _file(self, name: str) -> JobTexts | None:
        """Return a job of the project, or None."""
        from agent.jobspec.files.dependency_patterns import written_name

        if not self._is_in_project(name):
            return None
        name = name.rpartition("/")[2]
        searches = self._project().searches
        while name not in self._files and self._searched < len(searches):
            self._searched += 1
            self._files = {written_name(file.text): file for file in searches[self._searched - 1]()} | self._files
        self.is_complete &= name in self._files
        return self._files.get(name)


def _lacking(job: Timing) -> list[str]:
    """Return what a job does not set itself."""
    return [what for what, is_set in (("window", job.sets_window), ("time zone", job.sets_zone)) if not is_set]
