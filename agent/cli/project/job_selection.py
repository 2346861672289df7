"""The jobs that `job apply` and `job plan` work on, and which of them are unchanged (docs/design/ticks.md)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from http import HTTPStatus
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final

from agent.cli.common import REFUSED, RUN_FAILED, USAGE, count, fail, listed, problem_view, show_problems
from agent.cli.connection.own_namespaces import Own, own_namespaces
from agent.cli.project.environment import refuse_unused
from agent.cli.project.local_store import refuse_left_behind
from agent.cli.project.project_settings import applied_settings, changes_of
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.client.errors import ClientError, Refused, suppress_refused
from agent.jobspec.errors import Problem, Severity, has_errors
from agent.jobspec.project_files import PRIME_FILE
from agent.project.job_digests import text_digest
from agent.project.requests import APPLY_S, JOBS_MAX, digest_of

if TYPE_CHECKING:
    from agent.cli import api
    from agent.project.airflow.dag_folders import DagFolder
    from agent.project.folder import Folder, FolderJob

OF_OPTIMUS: Final = frozenset({"storage_path", "scheduler_host"})  # Optimus needs them in the config of every project


@dataclass
class Selection:
    """Jobs of a project folder.

    Attributes:
        below: the folder or file that they are in, None = the whole project.
        unchanged: by the path of its file, what the agent reports about each job that is applied as it is. Such a job
            is neither parsed nor sent.
        own: the namespaces that the caller's grants cover. The jobs of others are left out.
    """

    folder: Folder
    jobs: Sequence[FolderJob]
    below: Path | None = None
    unchanged: dict[str, api.UnchangedJobView] = field(default_factory=dict)
    own: Own = None
    is_plan: bool = False

    @property
    def unchecked(self) -> dict[str, DagFolder]:
        """The caller's namespaces with DAGs that only an agent could import, which the caller may not ask for."""
        found = ((name, dags) for name, dags in self.folder.dags.items() if self.own is None or name in self.own)
        return {name: dags for name, dags in found if dags.unchecked}

    def unchecked_notes(self) -> list[str]:
        """Return a sentence for each of these namespaces."""
        return [
            f"not checked in {name}: {', '.join(dags.unchecked)}. Only an agent can import these DAGs, but "
            f"{dags.denial}. No jobs in {name} are treated as removed"
            for name, dags in self.unchecked.items()
        ]

    @property
    def changed(self) -> list[FolderJob]:
        """The jobs that are new or may have changed."""
        return [job for job in self.jobs if job.file.path not in self.unchanged]

    def name_of(self, job: FolderJob) -> str:
        """Return the name of one of the jobs, "" if it has none."""
        if job.file.path in self.unchanged:
            return self.unchanged[job.file.path]["name"]
        return job.file.parsed.draft.name if job.file.parsed.draft is not None else ""

    def exit_if_refused(self) -> None:
        """Exit with code 1 if DAGs were left out. The command has done its work for the other jobs."""
        if unread := [found.unread for found in self.folder.dags.values() if found.unread]:
            fail(f"skipped the DAG files in {', '.join(unread)}; their applied jobs were not changed", RUN_FAILED)
        if self.unchecked and not self.is_plan:
            fail("\n".join(self.unchecked_notes()), RUN_FAILED)
        if refused := {
            (one.file, one.key) for one in self.folder.dag_problems(self.below) if one.severity is Severity.ERROR
        }:
            fail(f"skipped {count(len(refused), 'rejected DAG')}; their applied jobs were not changed", RUN_FAILED)

    def add_implied_keys(self) -> list[FolderJob]:
        """Complete the jobs that may need it. Return those that are now sent differently, and so count as changed."""
        from agent.project.checks.implied_keys import with_implied_keys

        written = self.jobs
        self.jobs = [with_implied_keys(self.folder, job) if self._depends_on_disk(job) else job for job in written]
        own_copy = {path for path, exceptions in self.folder.packer.exceptions.items() if any(exceptions)}
        pairs = zip(written, self.jobs, strict=True)
        edited = [job for old, job in pairs if job.file is not old.file or job.file.path in own_copy]
        for job in edited:
            self.unchanged.pop(job.file.path, None)
        return edited

    @cached_property
    def disk_problems(self) -> dict[str, list[Problem]]:
        """The problems that only the project's folder shows, by the path of each job that can have some."""
        from agent.project.checks.disk_checks import check_on_disk

        jobs = filter(self._depends_on_disk, self.jobs)
        return {job.file.path: check_on_disk(self.folder, job, elsewhere=True).problems for job in jobs}

    def _depends_on_disk(self, job: FolderJob) -> bool:
        """Return whether a job can have such problems. Even an unchanged one can, from a new file in the folder."""
        from agent.project.checks.task_inputs import has_loose_checks
        from agent.project.folder import entries_of

        unchanged = self.unchanged.get(job.file.path)
        if unchanged is None or unchanged["lacks_inputs"]:
            return True
        return bool(entries_of(job.file)) or has_loose_checks(self.folder, job)

    def errors(self) -> list[api.ProblemView]:
        """Return the errors that `job validate` finds, without the plugins that only an agent may have."""
        from agent.project.checks.offline_checks import validate

        suspects = self.suspects()
        with Progress("checking jobs", len(suspects)) as progress:
            report = validate(self.folder, self.below, elsewhere=True, jobs=progress.over(suspects))
        return [problem_view(problem) for problem in report.of(Severity.ERROR)]

    def suspects(self) -> list[FolderJob]:
        """Return the changed jobs, those that share a name or a circle with one, and those with errors on disk."""
        names = {self.name_of(job) for job in self.changed}
        names.update(self._circle())
        names.update(self.name_of(job) for job in self.jobs if has_errors(self.disk_problems.get(job.file.path, ())))
        return [job for job in self.jobs if self.name_of(job) in names]

    def _circle(self) -> list[str]:
        """Return the names in a circle of written dependencies, if one passes through unchanged jobs."""
        upstreams = {job["name"]: job["upstreams"] for job in self.unchanged.values() if job["upstreams"]}
        if not upstreams:
            return []
        from agent.util.graphs import circle

        specs = [spec for job in self.changed if (spec := job.file.parsed.draft) is not None]
        prefix = f"{self.folder.valid_project.name}/"
        upstreams |= {spec.name: [one.job.removeprefix(prefix) for one in spec.dependencies] for spec in specs}
        found = circle(
            lambda key: [("", name) for name in upstreams.get(key[1], ())], [("", one.name) for one in specs]
        )
        return [name for _project, name in found or ()]

    def notes(self) -> list[str]:
        """Return a note if a project from Optimus has scheduled jobs that Optimus would retry and prime does not."""
        from agent.jobspec.files.project import retry_of

        parsed = (job.file.parsed for job in self.changed)
        scheduled = (one for one in parsed if one.job is not None and one.job.schedule.text)
        missing = sum("behavior.retry" not in one.positions for one in scheduled)
        missing += sum(job["lacks_retry"] for job in self.unchanged.values())
        config = self.folder.valid_project.config
        if not missing or retry_of(config) is not None or OF_OPTIMUS.isdisjoint(map(str.lower, config)):
            return []
        text = "without behavior.retry, which prime will not retry (Optimus retries 3 times, 5m apart)"
        return [f"{count(missing, 'scheduled job')} {text}; set `retry.count: 3` in project.config to enable retries"]


def read_jobs(
    client: api.Client, folder: Folder, where: Path, *, is_plan: bool = False, force: bool = False
) -> Selection:
    """Return the jobs below a path of a project. If one has errors, exit with the code of a refusal.

    An agent makes the same checks. Checking first reports the problems of all jobs at once.

    Args:
        client: asked for the caller's grants and for the unchanged jobs.
        folder: the project.
        where: a folder or file in it.
        is_plan: a plan needs no leader.
        force: all jobs count as changed.
    """
    below = where if where.resolve() != folder.root.resolve() else None
    import_with(client, folder, is_plan=is_plan)
    with Progress("reading jobs") as progress:
        selection = Selection(folder, list(progress.over(folder.jobs(below))), below, is_plan=is_plan)
    refuse_unused(folder, selection.jobs if below is None else None)
    try:
        if folder.project is not None:
            _leave_out_others(selection, folder.project.name, own_namespaces(client, folder.project.name))
        if not force:
            selection.unchanged = dict(_unchanged(client, selection, selection.jobs, is_plan=is_plan))
        if (edited := selection.add_implied_keys()) and not force:
            selection.unchanged |= _unchanged(client, selection, edited, is_plan=is_plan)
    except ClientError:
        _refuse_errors(selection, where)  # they can be reported without an agent
        raise
    _refuse_errors(selection, where)
    with suppress_refused(HTTPStatus.FORBIDDEN):  # a viewer may plan, but not list kept files
        refuse_left_behind(client, folder, selection.changed)
        if keepers := [job for job in selection.changed if job.file.parsed.job and job.file.parsed.job.keep]:
            from agent.cli.project.first_versions import refuse_empty_start

            refuse_empty_start(client, folder, keepers)
    return selection


def import_with(client: api.Client, folder: Folder, *, is_plan: bool = False) -> None:
    """Let the import of a folder's DAG files use the cluster."""
    if folder.project is not None and any(one.airflow for one in folder.project.namespaces):
        from agent.cli.project.dag_import import import_dags

        folder.dag_importing = partial(import_dags, client, folder.project.name, is_plan=is_plan)


def _leave_out_others(selection: Selection, project: str, own: Own) -> None:
    """Keep the jobs of the caller's namespaces, with a note about the others. Exits if all jobs are of others."""
    selection.own = own
    others = set() if own is None else {job.namespace for job in selection.jobs} - own - {""}
    if not others:
        return
    needed = listed([f"user@{project}/{name}" for name in sorted(others)])
    kept = [job for job in selection.jobs if job.namespace not in others]
    if not kept:
        fail(f"these jobs require the {needed} grant; ask an admin for it", REFUSED)
    formatting.note(f"note: skipped {count(len(selection.jobs) - len(kept), 'job')} because you lack {needed}")
    selection.jobs = kept


def _unchanged(
    client: api.Client, selection: Selection, jobs: Sequence[FolderJob], *, is_plan: bool
) -> Iterator[tuple[str, api.UnchangedJobView]]:
    """Yield the path of each unchanged job, and what the agent reports about it."""
    folder = selection.folder
    project = folder.valid_project.name
    settings = applied_settings(client, folder, consistent=not is_plan)
    if settings is None or changes_of(settings, folder, selection.own):
        return
    plugins = [text_digest(text) for _path, text in folder.plugin_files] if is_plan or selection.own is None else []
    paths: dict[str, dict[str, str]] = {}  # by namespace and digest
    for job in jobs:
        if job.namespace and (digest := digest_of(job)):
            paths.setdefault(job.namespace, {})[digest] = job.file.path
    for namespace, by_digest in paths.items():
        digests = list(by_digest)
        for first in range(0, len(digests), JOBS_MAX):
            body: api.UnchangedBody = {"digests": digests[first : first + JOBS_MAX], "plugins": plugins}
            try:
                found = client.post(("projects", project, "namespaces", namespace, "unchanged"), body, read_s=APPLY_S)
            except Refused as error:
                if error.status != HTTPStatus.FORBIDDEN:  # a viewer may plan, but not ask this
                    raise
                return
            yield from ((by_digest[job["digest"]], job) for job in found["jobs"])


def _refuse_errors(selection: Selection, where: Path) -> None:
    """Exit before anything is sent if a job cannot be parsed, or has errors that an agent cannot see."""
    from agent.project.checks.between.names import duplicate_names
    from agent.project.checks.offline_checks import folder_problems

    folder = selection.folder
    changed = selection.changed
    problems = folder_problems(folder)
    with Progress("parsing jobs", len(changed)) as progress:
        for job in progress.over(changed):
            problems += job.file.parsed.problems
    problems += chain.from_iterable(selection.disk_problems.values())
    problems += duplicate_names((job.file.path, job.file.parsed) for job in selection.suspects())
    if has_errors(problems):
        errors = selection.errors()
        show_problems(errors, folder)
        fail(f"nothing was applied: {count(len(errors), 'error')}", REFUSED)
    show_problems((*folder.ignored, *folder.dag_problems(selection.below)), folder)
    for job in changed:
        if not job.namespace:
            project_file = folder.shown(folder.project_file)
            fail(f"{folder.shown(job.file.path)} is outside all namespaces in {project_file}", USAGE)
    if not selection.jobs and not (selection.is_plan and selection.unchecked):
        selection.exit_if_refused()
        if folder.project_file == PRIME_FILE and selection.below is None:
            fail(f"the project has no jobs; add one under `jobs` in {folder.shown(PRIME_FILE)}", USAGE)
        fail(f"no job.yaml found under {where} in any namespace folder", USAGE)
