"""The applied jobs that a project's files no longer define, and the refusal to leave them running."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from agent.cli.common import REFUSED, count, fail, listed, show_problems
from agent.cli.families import applied_families
from agent.client.errors import suppress_refused

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection
    from agent.project.folder import Folder, FolderJob

_PAGE_MAX: Final = 1000  # schedules in one response

leave_option: Final = click.option(
    "--leave",
    multiple=True,
    metavar="PATTERN",
    help="Leave matching jobs as they are, although the project's files lack them. Also limits --prune. Repeatable.",
)


class Objection(NamedTuple):
    """Why an apply is refused, and what to do."""

    text: str
    hint: str


class RemovedJobs:
    """Compares the jobs of one plan or apply with the applied ones, before anything is sent."""

    def __init__(self, client: api.Client, selection: Selection, where: Path, leave: Sequence[str]) -> None:
        self._client = client
        self._selection = selection
        self._folder = selection.folder
        self._project = selection.folder.valid_project.name
        self._where = where
        self._leave = leave

    @cached_property
    def _jobs(self) -> list[api.JobView] | None:
        with suppress_refused("unknown_project"):
            return self._client.get(("projects", self._project, "jobs"))["jobs"]
        return None

    @cached_property
    def _applied(self) -> dict[str, str]:
        """The namespace of each applied job that a file must define, by name."""
        if self._jobs is None:
            return {}
        homes = {job["name"]: job["namespace"] for job in self._jobs if not _is_deleted_by_agent(job)}
        return homes | {one["name"]: one["namespace"] for one in applied_families(self._client, self._project)}

    def _unselected(self, namespaces: Collection[str]) -> dict[str, str]:
        """Return the applied jobs in those of some namespaces that are the caller's, unless they are selected."""
        from agent.jobspec.partitions import split_member

        selection = self._selection
        ours = {name for name in namespaces if selection.own is None or name in selection.own}
        ours -= selection.unchecked.keys()
        present = set(map(selection.name_of, selection.jobs))
        # A new family adopts the jobs that are named like its members.
        families = {spec.name for job in selection.changed if (spec := job.file.parsed.job) and spec.partitions}
        return {
            name: namespace
            for name, namespace in sorted(self._applied.items() if ours else ())
            if namespace in ours and name not in present
            if not split_member(name, families) and not self._is_left(self._project, name)
        }

    def _is_left(self, project: str, name: str) -> bool:
        names = (f"{project}/{name}", name) if project == self._project else (f"{project}/{name}",)
        return any(fnmatchcase(one, pattern) for one in names for pattern in self._leave)

    def _without_moved(self, jobs: dict[str, str], *, is_strict: bool) -> dict[str, str]:
        """Drop the jobs that unselected files define. is_strict: exit if one has errors, and so no certain name."""
        if not jobs or (self._selection.below is None and self._selection.own is None):
            return jobs
        folder = self._folder
        for job in folder.jobs():
            parsed = job.file.parsed
            if parsed.job is not None:
                jobs.pop(parsed.job.name, None)
            elif is_strict:
                show_problems(parsed.problems, folder)
                fail(f"{folder.shown(job.file.path)} has errors, so prime cannot tell which jobs were removed", REFUSED)
            else:
                jobs = {name: namespace for name, namespace in jobs.items() if name not in job.file.text}
        return jobs

    def missing(self, *, is_strict: bool = True) -> dict[str, list[str]]:
        """Return the jobs that --prune deletes, by namespace. Its folder must exist, and be completely below PATH."""
        folder = self._folder
        whole = [
            namespace.name
            for namespace in folder.valid_project.namespaces
            if all(_is_below(folder.root / path, self._where) for path in folder.paths_of(namespace))
        ]
        missing: dict[str, list[str]] = {}
        for name, namespace in self._without_moved(self._unselected(whole), is_strict=is_strict).items():
            missing.setdefault(namespace, []).append(name)
        return missing

    def notes(self) -> list[str]:
        """Return a note for each namespace with removed jobs that an apply without --prune keeps."""
        if any(found.errors for found in self._folder.dags.values()):  # the job of a refused DAG stays
            return []
        return [
            f"{count(len(names), 'applied job')} no longer in the {namespace} namespace's folder: "
            f"{listed(names)}; use `prime job apply --prune` to delete removed jobs"
            for namespace, names in self.missing(is_strict=False).items()
        ]

    def objection(self, deleted: Mapping[str, Collection[str]]) -> Objection | None:
        """Return why the apply would leave a job running unnoticed, if it would. deleted: by namespace."""
        if self._jobs is None:
            return self._of_new_project()
        selection = self._selection
        new = [name for name in map(selection.name_of, selection.changed) if name not in self._applied]
        if selection.below is not None and not new:
            return None
        removed = self._unselected([namespace.name for namespace in self._folder.valid_project.namespaces])
        removed = {name: namespace for name, namespace in removed.items() if name not in deleted.get(namespace, ())}
        running = set(self._running()) if removed else set()
        abandoned = self._without_moved({name: removed[name] for name in removed if name in running}, is_strict=False)
        uncertain = _unread_namespaces(self._folder)
        names = [name for name, namespace in abandoned.items() if namespace not in uncertain]
        if not names:
            return None
        job = names[0] if len(names) == 1 else "JOB"
        rename = f"`prime job rename {job} {new[0] if len(new) == len(names) == 1 else 'NEW'}`, " if new else ""
        is_pruned = abandoned[names[0]] in self.missing(is_strict=False)
        delete = "--prune" if is_pruned else f"`prime job delete {job}`"
        return Objection(
            f"{listed(names)} {'has' if len(names) == 1 else 'have'} left the project's files, but would keep running",
            f"use {rename}`prime job disable {job} --reason TEXT`, {delete}, or --leave {job}",
        )

    def _running(self) -> Iterator[str]:
        """Yield the project's jobs and families that the cluster starts by itself."""
        yield from (one["family"] or one["job"] for one in _live_schedules(self._client, self._project))
        for job in self._jobs or ():
            trigger = job["trigger"]
            if trigger is not None and not trigger["continuous"] and not trigger["disabled"]:
                yield job["name"]

    def _of_new_project(self) -> Objection | None:
        """Object to a new project that is another one under a new name."""
        specs = ((job, job.file.parsed.job) for job in self._selection.jobs)
        ours = {spec.name: job for job, spec in specs if spec is not None and spec.schedule.text}
        suspects: dict[tuple[str, str], dict[str, FolderJob]] = {}
        for one in _live_schedules(self._client, None) if ours else ():
            name = one["family"] or one["job"]
            if name in ours and not self._is_left(one["project"], name):
                suspects.setdefault((one["project"], one["namespace"]), {})[name] = ours[name]
        for (project, namespace), jobs in suspects.items():
            if same := list(self._same_jobs(project, namespace, list(jobs.values()))):
                fact = (
                    f"the new project {self._project} would run {listed(same)} a second time, beside project {project}"
                )
                has_keep = any((spec := jobs[name].file.parsed.job) and spec.keep for name in same)
                copy = f"; kept files do not move, so first copy them with `prime files get -p {project}` and `put`"
                return Objection(
                    fact,
                    f"keep the project's name, run `prime job disable --all -p {project} --reason TEXT`, "
                    f"or use --leave '{project}/*' to run both{copy if has_keep else ''}",
                )
        return None

    def _same_jobs(self, project: str, namespace: str, jobs: Sequence[FolderJob]) -> Iterator[str]:
        """Yield the jobs that would keep their schedule and code if they were applied to another project instead."""
        from agent.cli.project.apply import batches_of, plan_jobs
        from agent.project.requests import project_body

        settings = project_body(self._folder)
        for own, batch in batches_of(jobs):
            moved = {**settings, "namespaces": {namespace: settings["namespaces"][own]}}
            with suppress_refused(HTTPStatus.UNPROCESSABLE_ENTITY):  # the apply reports their errors
                plans = plan_jobs(self._client, project, namespace, batch, moved)
                yield from (plan["name"] for plan in plans if plan["keeps_code"] and plan["next_tick"] is None)


def _live_schedules(client: api.Client, project: str | None) -> Iterator[api.ScheduleView]:
    """Yield the enabled schedules that can still start a run, in one project or in all readable ones."""
    cursor: str | None = ""
    while cursor is not None:
        page = client.get(("schedules",), project=project, state="enabled", limit=_PAGE_MAX, cursor=cursor or None)
        for one in page["schedules"]:
            if one["next_tick"] or one["due_tick"] or one["interval"].startswith(("after ", "@continuous")):
                yield one
        cursor = page["next_cursor"]


def _unread_namespaces(folder: Folder) -> set[str]:
    """Return the namespaces whose jobs may only seem to be removed, because a file could not be read."""
    rejecting = {name for name, dags in folder.dags.items() if dags.errors or dags.unchecked}
    is_unexplained = bool(folder.unread) and not rejecting
    return {namespace.name for namespace in folder.valid_project.namespaces} if is_unexplained else rejecting


def _is_deleted_by_agent(job: api.JobView) -> bool:
    """Return whether a job is a family's member, a watcher, or the publisher of an Airflow asset watcher."""
    from prime._dag_contract import trigger_digest

    return bool(job["family"] or job["watcher_of"] or (job["trigger"] and trigger_digest(job["name"])))


def _is_below(folder: Path, where: Path) -> bool:
    return folder.resolve().is_relative_to(where.resolve()) and folder.exists()
