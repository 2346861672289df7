"""The window and the time zone that a job in Python takes from the job in its keyword `after`.

Any file of the project can define that job. The result is written into the follower's spec, so a plan shows it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, replace
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from agent.jobspec.errors import Problem, Severity
from agent.project.jobs_files import Defined, as_yaml, file_of

if TYPE_CHECKING:
    from agent.jobspec.jobspec import JobSpec, WindowSpec
    from agent.project.folder import Folder, JobOnDisk

CHAIN_MAX: Final = 200  # of jobs with `after` that are resolved in one call (P12)
_CURE: Final = 'give it the keyword `window`, such as window="1d", or window=None if it needs none'


class Followers:
    """The resolver for one project folder. It keeps each result."""

    def __init__(self, folder: Callable[[], Folder]) -> None:
        """folder: returns the project with its jobs as they are written. It is read only if a job needs that."""
        self._folder = cache(folder)
        self._written: dict[str, tuple[JobOnDisk, Defined]] = {}  # the jobs in Python that are known, by name
        self._resolved: dict[str, tuple[JobOnDisk, Problem | None]] = {}
        self._everything: dict[str, JobOnDisk] | None = None
        self._depth = 0

    def add(self, jobs: Iterable[tuple[JobOnDisk, Defined]]) -> None:
        """Note the jobs of a jobs file."""
        self._written |= {defined.spec["name"]: (replace(file, names=tuple), defined) for file, defined in jobs}

    def text_of(self, file: JobOnDisk, job: Defined) -> tuple[str, Problem | None]:
        """Return the job.yaml of a job with what it inherits, and why that is unknown."""
        resolved, problem = self._resolve(replace(file, names=tuple), job)
        return resolved.text, problem

    def _resolve(self, file: JobOnDisk, job: Defined) -> tuple[JobOnDisk, Problem | None]:
        if not job.lacks or self._depth > CHAIN_MAX:
            return file, None
        if job.path not in self._resolved:
            self._resolved[job.path] = file, None  # for a circle, which other checks report
            self._depth += 1
            spec, message, severity = self._inherited(job)
            self._depth -= 1
            problem = Problem(file_of(job.path), job.line, 1, "", f"job {job.spec['name']}: {message}", severity)
            resolved = file if spec is job.spec else replace(file, text=as_yaml(spec))
            self._resolved[job.path] = resolved, problem if message else None
        return self._resolved[job.path]

    def _inherited(self, job: Defined) -> tuple[Mapping[str, Any], str, Severity]:
        """Return the keys of a job with its window and zone, and a message with its severity."""
        from agent.jobspec.intervals import has_length

        spec, name = job.spec, job.spec["schedule"]["after"]
        upstream = self._job(name)
        if upstream is None:
            if unread := self._folder().unread:
                return spec, f"the window of {name} is unknown, because {unread[0]} has errors", Severity.ERROR
            lacks = f"{name} is not in this project's folder, so its {' and '.join(job.lacks)} cannot be inherited"
            cure = _CURE if "window" in job.lacks else "give it the keyword `timezone`"
            return spec, f"{lacks}; {cure}" if job.has_run else "", Severity.WARNING
        window, zone = upstream.task.window, self._zone(upstream)
        own = dict(spec.get("window", {}) if "steps" in spec else spec.get("task", {}).get("window", {}))
        if "window" in job.lacks and window is not None and (window.preset or has_length(upstream, window)):
            if upstream.version != spec["version"] and not window.preset:
                return (
                    spec,
                    f"the window of {name} has the rules of version {upstream.version}; {_CURE}",
                    Severity.WARNING,
                )
            keys = {key: value for key, value in asdict(window).items() if value}
            own = keys if window.preset else keys | own
            behavior = {"needs_ticks": "all", "wait_for_window": True}
            spec = {**spec, "behavior": behavior | spec.get("behavior", {})}
        if "preset" not in own and zone not in ("", "UTC"):
            own = {"location": zone, **own}
        ignored = "preset" in own and job.timezone not in ("", zone or "UTC")
        message = f"timezone has no effect, because the window {own.get('preset')} has the zone of {name}; remove it"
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

            preset = find_preset(self._folder().presets, window.preset)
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

        folder = self._folder()
        name = name.removeprefix(f"{folder.project.name}/") if folder.project is not None else name
        if name not in self._written and self._everything is None:  # this also adds all jobs in Python
            self._everything = {written_name(job.file.text): replace(job.file, names=tuple) for job in folder.jobs()}
        file = self._resolve(*self._written[name])[0] if name in self._written else (self._everything or {}).get(name)
        return file.parsed.draft if file is not None else None
