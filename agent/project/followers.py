"""What a Python or inline job takes from the job in `after`: the window, the zone, and which ticks it needs.

Any file of the project can define that job. The result is written into the follower's spec, so a plan shows it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.project_files import is_inline
from agent.project.job_digests import JobTexts
from agent.project.jobs_files import Defined, as_yaml

if TYPE_CHECKING:
    from agent.jobspec.files.project import WindowPreset
    from agent.jobspec.jobspec import JobSpec, WindowSpec

CHAIN_MAX: Final = 200  # of jobs with `after` that are resolved in one call (P12)
_CURE: Final = 'pass the `window` argument, such as window="1d", or window=None if it needs none'
_INLINE_CURE: Final = "set its own, such as `window: 1d`, or write `window: null` if it needs none"


@dataclass(frozen=True, slots=True)
class WrittenProject:
    """A project without inherited windows. jobs: reads all of its files, and adds those with errors to `unread`."""

    name: str
    presets: Mapping[str, WindowPreset]
    jobs: Callable[[], Iterable[JobTexts]]
    unread: Sequence[str]


class Followers:
    """The resolver for one project folder. It keeps each result."""

    def __init__(self, project: Callable[[], WrittenProject]) -> None:
        self._project = cache(project)
        self._in_python: dict[str, tuple[JobTexts, Defined]] = {}  # those that are known, by name
        self._everything: dict[str, JobTexts] | None = None
        self._texts: dict[str, tuple[str, Problem | None]] = {}  # by path
        self._parsed: dict[tuple[str, str], JobSpec | None] = {}  # by path and text
        self._depth = 0

    def add(self, jobs: Iterable[tuple[JobTexts, Defined]]) -> None:
        """Note the jobs of a jobs file."""
        self._in_python |= {defined.spec["name"]: (file, defined) for file, defined in jobs}

    def text_of(self, job: Defined) -> tuple[str, Problem | None]:
        """Return the job.yaml of a job with what it inherits, and why that is unknown."""
        takes_values = bool(job.modules) and "inputs" in job.spec
        if not (job.lacks or takes_values):
            return job.text, None
        if job.path not in self._texts:
            self._texts[job.path] = job.text, None  # for a circle, which other checks report
            self._depth += 1
            spec, message, severity = self._inherited(job) if job.lacks else (job.spec, "", Severity.WARNING)
            if takes_values and self._needs_each_batch(job):
                spec = {**spec, "behavior": {"needs_ticks": "all", **spec.get("behavior", {})}}
            self._depth -= 1
            problem = job.problem("schedule.after", message, severity)
            self._texts[job.path] = as_yaml(spec), problem if message else None
        return self._texts[job.path]

    def _needs_each_batch(self, job: Defined) -> bool:
        """Return whether a function gets the batches of a cursor, and has neither `needs_ticks` nor `state` itself.

        In `poll -> clean -> store`, only `poll` has state, and each job takes the value of the one that it runs after.
        No later run repeats a batch, so `clean` and `store` need all their ticks.
        """
        from agent.jobspec.needed_ticks import followed_input

        if self._depth > CHAIN_MAX:
            return False  # the apply warns
        reader = self._job(job.spec["name"])  # as written, with its this.yaml
        if reader is None or reader.state or reader.behavior.needs_ticks:
            return False
        for _ in range(CHAIN_MAX):
            name = followed_input(self._project().name, reader)
            producer = self._job(name) if name else None
            if producer is None:
                return False
            if producer.state:
                return True
            reader = producer
        return False

    def _inherited(self, job: Defined) -> tuple[Mapping[str, Any], str, Severity]:
        """Return the keys of a job with its window and zone, and a message with its severity."""
        from agent.jobspec.intervals import has_length

        spec = job.spec
        name = job.spec["schedule"]["after"]
        cure = _INLINE_CURE if is_inline(job.path) else _CURE
        if self._depth > CHAIN_MAX:
            return spec, f"more than {CHAIN_MAX} chained jobs inherit their window; {cure}", Severity.ERROR
        upstream = self._job(name)
        if upstream is None:
            if unread := self._project().unread:
                return spec, f"the window of {name} is unknown, because {unread[0]} has errors", Severity.ERROR
            lacks = f"{name} is not in this project's folder, so its {' and '.join(job.lacks)} cannot be inherited"
            if "window" not in job.lacks:
                cure = "set its `timezone`" if is_inline(job.path) else "pass the `timezone` argument"
            return spec, f"{lacks}; {cure}" if job.has_run else "", Severity.WARNING
        window = upstream.task.window
        zone = self._zone(upstream)
        own = dict(spec.get("window", {}) if "steps" in spec else spec.get("task", {}).get("window", {}))
        if "window" in job.lacks and window is not None and (window.preset or has_length(upstream, window)):
            if upstream.version != spec["version"] and not window.preset:
                return (
                    spec,
                    f"the window of {name} uses version {upstream.version} rules; {cure}",
                    Severity.WARNING,
                )
            keys = {key: value for key, value in asdict(window).items() if value}
            own = keys if window.preset else keys | own
            needs = {} if "state" in spec else {"needs_ticks": "all"}
            behavior = {**needs, "wait_for_window": True}
            spec = {**spec, "behavior": behavior | spec.get("behavior", {})}
        if "preset" not in own and zone not in ("", "UTC"):
            own = {"location": zone, **own}
        ignored = "preset" in own and job.timezone not in ("", zone or "UTC")
        message = f"timezone has no effect, because the window {own.get('preset')} uses {name}'s time zone; remove it"
        if own:
            spec = {
                **spec,
                **({"window": own} if "steps" in spec else {"task": {**spec.get("task", {}), "window": own}}),
            }
        return spec, message if ignored else "", Severity.WARNING

    def _zone(self, job: JobSpec) -> str:
        """Return the zone of a job's days: that of its window, or else of the schedule that gives it its ticks."""
        window: WindowSpec | None = job.task.window
        if window is not None and window.preset:
            from agent.jobspec.bundle import find_preset

            preset = find_preset(self._project().presets, window.preset)
            window = preset.window if preset is not None else None
        if window is not None and (window.location or window.size):
            return window.location
        for _ in range(CHAIN_MAX):
            if not job.schedule.after or (above := self._job(job.schedule.after)) is None:
                break
            job = above
        return job.schedule.location

    def _job(self, name: str) -> JobSpec | None:
        """Return a job of the project with what it inherits, or None."""
        from agent.jobspec.files.dependency_patterns import written_name
        from agent.jobspec.files.job import parse_job

        name = name.removeprefix(f"{self._project().name}/")
        if name not in self._in_python and self._everything is None:  # this also adds all jobs in Python
            self._everything = {written_name(file.text): file for file in self._project().jobs()}
        file, defined = self._in_python.get(name) or ((self._everything or {}).get(name), None)
        if file is None:
            return None
        text = file.text if defined is None else self.text_of(defined)[0]
        if (file.path, text) not in self._parsed:
            self._parsed[file.path, text] = parse_job(text, file.path, file.parents).draft
        return self._parsed[file.path, text]
