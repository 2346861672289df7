"""The jobs of a project folder, each read when it is first needed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import PurePosixPath

from agent.jobspec.bundle import Planned, plan
from agent.jobspec.errors import Position, SpecError, has_errors
from agent.jobspec.files.job import names_in
from agent.jobspec.instances import item_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.partitions import member_name, member_spec, split_member
from agent.jobspec.timeline import FOLLOWED_MAX
from agent.project.checks.implied_keys import with_implied_keys
from agent.project.folder import Folder, FolderJob
from agent.project.folder_graph import graph_of
from agent.project.job_bundles import bundle_of, resources_of_job
from agent.project.layout import JOB_FILE
from agent.runtable.indexes.job_graph import JobGraph


@dataclass(frozen=True, slots=True)
class IndexedJob:
    """A job with its source. positions: the place of every value, by its key."""

    source: FolderJob
    spec: JobSpec
    positions: Mapping[str, Position]


class JobIndex:
    """The jobs of a project by name, and the collection of these names."""

    def __init__(self, folder: Folder, first: Iterable[FolderJob] | None = None) -> None:
        """Read all jobs. first: begin with these, and read the folder only if another job is needed."""
        self.folder = folder
        self.project = folder.valid_project.name
        self._is_whole = first is None
        self._take(folder.jobs() if first is None else first)
        self._read: dict[str, IndexedJob] = {}
        self._instances: dict[str, tuple[Planned, ...]] = {}

    def _take(self, jobs: Iterable[FolderJob]) -> None:
        self._sources = list(jobs)
        self._by_name = {_name_of(job): job for job in self._sources}
        self._by_path = {job.file.path: name for name, job in self._by_name.items()}

    def _complete(self) -> None:
        if not self._is_whole:
            self._is_whole = True
            self._take(self.folder.jobs())

    def __contains__(self, name: object) -> bool:
        return bool(name) and self.family_of(str(name)) in self._by_name

    def family_of(self, name: str) -> str:
        """Return the family of a member such as `load.acme`, and any other name unchanged."""
        if name not in self._by_name:
            self._complete()
        member = None if name in self._by_name else split_member(name, self._families)
        return member[0] if member else name

    @cached_property
    def _families(self) -> set[str]:
        return set(filter(self.partitions, self.names))

    def partitions(self, name: str) -> str | tuple[str, ...]:
        """Return a family's set or keys, and () for any other name."""
        spec = self._by_name[name].file.parsed.draft if name in self and name in self._by_name else None
        return (spec.partitions or ()) if spec else ()

    def members(self, name: str, key: str) -> list[str]:
        """Return a family's member for a key. Without a key, return its listed members. Any other job is its own."""
        partitions = self.partitions(name)
        listed = () if isinstance(partitions, str) else partitions
        keys = [key] if key and partitions else listed
        return [member_name(name, one) for one in keys] or [name]

    def __iter__(self) -> Iterator[str]:
        return iter(self.names)

    def __len__(self) -> int:
        return len(self.names)

    @property
    def names(self) -> Sequence[str]:
        """The names of all jobs, also of jobs with errors."""
        self._complete()
        return [name for name in self._by_name if name]

    def source(self, name: str) -> FolderJob:
        """Return the files of a job. Raises KeyError."""
        family = self.family_of(name)
        self._by_name[family] = with_implied_keys(self.folder, self._by_name[family])
        return self._by_name[family]

    def of_folder(self, file: str) -> str:
        """Return the name of the job in the folder of a file, "" if there is none."""
        path = str(PurePosixPath(file).parent / JOB_FILE)
        if path not in self._by_path:
            self._complete()
        return self._by_path.get(path, "")

    def why_no_job(self, file: str) -> str:
        """Return why the job.yaml in the folder of a file gives no job, "" if there is no such file."""
        path = str(PurePosixPath(file).parent / JOB_FILE)
        self._complete()
        source = next((job for job in self._sources if job.file.path == path), None)
        if source is None:
            return f"{path} is not in any namespace's folder" if (self.folder.root / path).is_file() else ""
        if name := _name_of(source):
            return f"{path} has the same name as {self._by_name[name].file.path}"
        problems = source.file.parsed.problems
        return errors_of(SpecError([problem for problem in problems if problem.key == "name"] or problems), self.folder)

    def needs_time(self, name: str) -> bool:
        """Return whether a job's tests must give a scheduled time. Only a window requires one."""
        spec = self.source(name).file.parsed.draft if name in self else None
        if spec is None:
            return True
        return spec.task.window is not None and bool(spec.task.window.size or spec.task.window.preset)

    def in_job(self, job: str, instance: str) -> str:
        """Return the name of an item's task, and the own name of any other instance. Raises as `job`."""
        found = item_of(self.job(job).spec, instance)
        return instance if found is None else found[0]

    def job(self, name: str) -> IndexedJob:
        """Return a job or a member. Raises KeyError, or SpecError if it has errors."""
        if name not in self._read:
            source = self.source(name)
            parsed = source.file.parsed
            if parsed.job is None:
                raise SpecError(parsed.problems)
            member = split_member(name, [parsed.job.name])
            spec = member_spec(parsed.job, member[1]) if member else parsed.job
            self._read[name] = IndexedJob(source, spec, parsed.positions)
        return self._read[name]

    def instances(self, name: str) -> tuple[Planned, ...]:
        """Return the instances of a job's runs. Raises as `job`, and PluginError."""
        if name not in self._instances:
            job = self.job(name)
            self._instances[name] = plan(bundle_of(self.folder, job.source, job.spec))
        return self._instances[name]

    def with_ticks(self, spec: JobSpec) -> JobSpec:
        """Return a job with the timetable of the job that it runs after, directly or through others."""
        own = schedule = spec.schedule
        for _ in range(FOLLOWED_MAX):
            name = schedule.after.removeprefix(f"{self.project}/")
            if name not in self:
                break
            schedule = self.job(name).spec.schedule
        return spec if schedule is own else replace(spec, schedule=replace(schedule, after=own.after))

    @cached_property
    def graph(self) -> JobGraph:
        """The dependencies between the jobs, with those that follow from queries. Jobs with errors have none."""
        jobs = {}
        resources = {}
        for name in self.names:
            try:
                found = self.job(name)
            except SpecError:
                continue
            jobs[name] = found.spec
            resources[name] = resources_of_job(self.folder, found.source, found.spec)
        return graph_of(self.project, jobs, resources)

    def upstreams(self, name: str) -> list[str]:
        """Return the jobs on which a job depends, as `project/job`."""
        return ["/".join(key) for key in self.graph.upstreams((self.project, name))]


def _name_of(job: FolderJob) -> str:
    return next(iter(names_in([job.file.text])), "")


def errors_of(error: SpecError, folder: Folder) -> str:
    """Return the first error of a job with its place, and how many more there are."""
    errors = [str(folder.at_origin(problem)) for problem in error.problems if has_errors([problem])]
    return errors[0] + (f" (and {len(errors) - 1} more)" if len(errors) > 1 else "")
