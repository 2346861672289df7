"""How `prime dev` applies a project folder: what has changed, and whatever has no errors."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from agent.cli.common import listed, no_environment, problem_view, show_applied, show_problems
from agent.cli.families import applied_families
from agent.cli.project.apply import apply_project, deploy, show_deployed
from agent.cli.project.dev_renames import renames
from agent.cli.project.job_selection import Selection, import_with
from agent.cli.terminal import formatting
from agent.client.errors import Refused, suppress_refused
from agent.jobspec.checks.review import review
from agent.jobspec.errors import Problem, Severity, has_errors
from agent.jobspec.project_files import OPTIMUS_FILE, PRIME_FILE, is_inline
from agent.project.checks.between.names import duplicate_names
from agent.project.checks.implied_keys import with_implied_keys
from agent.project.checks.offline_checks import folder_problems
from agent.project.checks.unsent_files import unsent_file_problems
from agent.project.environments import DEV, enter, read_environments
from agent.project.folder import Folder, FolderJob, entries_of, load_folder, load_project
from agent.project.layout import ENVIRONMENTS_FILE, project_files
from agent.project.requests import project_body
from agent.project.sent_files import IGNORE_FILE
from agent.project.unused_variables import unused_variables
from agent.project.watch import Watch, project_paths

if TYPE_CHECKING:
    from agent.cli import api

    _Problems = Sequence[api.ProblemView]

TEMPORARY: Final = frozenset({429, 502, 503, 504})  # statuses of refusals that say nothing about the files
WHOLE: Final = "the project"  # in place of a file, if nothing can be applied


@dataclass(frozen=True, slots=True)
class _Job:
    """A job file as it was read. digest: of everything that is sent. name: "" if it has no valid one."""

    digest: str
    name: str
    namespace: str


@dataclass(slots=True)
class _Applied:
    """What the agents have of a project. Plugins and jobs are by their files."""

    project: str = ""
    settings: dict[str, Any] | None = None
    plugins: dict[str, str] = field(default_factory=dict)
    jobs: dict[str, _Job] = field(default_factory=dict)
    namespaces: dict[str, str] = field(default_factory=dict)  # of all jobs that are not deleted yet, by name


class Applier:
    """Applies a project folder again and again. A file with errors keeps its last applied version.

    Attributes:
        refused: the files that are not applied, each with its content and its problems.
        warned: whether the last apply of a job had warnings, by name.
        option: what a command needs to reach the agents, with a space before it.
        renamed: the likely new name of each job that is gone. The old job stays and the new one is not applied, until
            the user renames or deletes the old one.
    """

    def __init__(self, client: api.Client, root: Path, environment: str = "") -> None:
        """environment: its name; "" = `dev`, if the folder has it."""
        self.client = client
        self.root = root
        self._environment = environment
        self.option = ""
        self.renamed: dict[str, str] = {}
        self.refused: dict[str, tuple[object, _Problems]] = {}
        self.warned: dict[str, bool] = {}
        self._applied = _Applied()
        self._project_file = OPTIMUS_FILE
        self._reported: dict[str, tuple[object, _Problems]] = {}
        self._ignored: set[Problem] = set()
        self._of_dags: set[Problem] = set()
        self._entries: dict[object, tuple[str, ...]] = {}
        self._self_contained: set[int] = set()

    @property
    def project(self) -> str:
        """The name of the applied project, "" if there is none yet."""
        return self._applied.project

    def apply(self, watch: Watch) -> None:
        """Apply what has changed, and print it. The watch gets each path before it is read. Raises ClientError."""
        watch.add([self.root / OPTIMUS_FILE, self.root / PRIME_FILE])
        if not project_files(self.root) and not self.project:
            return
        self._reported, self.refused = self.refused, {}
        settings = load_project(self.root, self._project_file)
        self._project_file = settings.project_file
        watch.add(project_paths(settings))
        folder = load_folder(self.root) if settings.project is not None else settings
        watch.add(folder.program_files)  # those behind links
        wrong = self._enter_environment(folder)
        problems = [*folder_problems(folder), *wrong]
        plugin_files = dict(folder.plugin_files)
        others = [problem for problem in problems if problem.file not in plugin_files]
        if folder.project is None or has_errors(others):
            self._refuse(folder, WHOLE, None, [problem_view(problem) for problem in problems])
            return
        if folder.project.name != self.project:
            if self.project:
                formatting.note(f"note: project {self.project} and its jobs remain on the cluster")
            self._applied = _Applied()
            self.warned = {}
            self.renamed = {}
        is_first = not self.project
        folder.keep_imports(is_read=not is_first)  # a restart imports all
        changed = self._settings(folder)
        if not self.project:
            return
        changed += self._plugins(folder, problems)
        applied, deleted = self._jobs(folder, watch, again=bool(changed))
        if is_first:
            place = f" in the environment {folder.environment}" if folder.environment else ""
            click.echo(f"project {self.project} is applied{place}: {listed(applied) or 'no jobs'}")
            return
        for verb, names in (("applied", [*changed, *applied]), ("deleted", deleted)):
            if names:
                click.echo(f"{verb} {listed(names)}")

    def rename_notes(self) -> list[str]:
        """Return the commands that decide about each job in `renamed`."""
        return [
            f"{new} looks like {old} under a new name, and is not applied yet. To keep the history: "
            f"`prime job rename {old} {new}{self.option}`. To start over: `prime job delete {old}{self.option}`"
            for old, new in self.renamed.items()
        ]

    def is_rename_decided(self) -> bool:
        """Return whether the user has decided about a job in `renamed`. Raises ClientError."""
        names = self._job_names() if self.renamed else set()
        return any(old not in names or new in names for old, new in self.renamed.items())

    def _job_names(self) -> set[str]:
        jobs = self.client.get(("projects", self.project, "jobs"), consistent=True)["jobs"]
        families = {family["name"] for family in applied_families(self.client, self.project)}
        return families.union(job["name"] for job in jobs if not (job["family"] or job["watcher_of"]))

    def _enter_environment(self, folder: Folder) -> Sequence[Problem]:
        """Give the folder the variables of the environment. Return the problems of its file."""
        environments, problems = read_environments(folder)
        environment = environments.get(self._environment or DEV)
        if environment is not None and folder.project is not None:
            enter(folder, environment)
        if environment is None and self._environment:
            return [*problems, Problem(ENVIRONMENTS_FILE, 1, 1, "", no_environment(self._environment, environments))]
        return problems

    def _settings(self, folder: Folder) -> list[str]:
        """Apply the project file and the presets if they have changed. Return what to call that."""
        settings = {**project_body(folder), "environment": folder.environment, "schedules": folder.has_schedules}
        if settings == self._applied.settings:
            return []
        try:
            apply_project(self.client, folder, switch=True, record=False)  # the cluster is its own
        except Refused as error:
            self._refuse(folder, folder.project_file, settings, _problems_of(error, folder.project_file))
            return []
        self._applied.project = folder.valid_project.name
        self._applied.settings = settings
        return ["the project's settings"]

    def _plugins(self, folder: Folder, problems: Sequence[Problem]) -> list[str]:
        """Apply the plugins that have changed, and return their files."""
        applied = self._applied.plugins
        texts = dict(folder.plugin_files)
        changed = []
        for file in sorted(applied.keys() - texts.keys()):
            del applied[file]
            formatting.note(f"note: {folder.shown(file)} was deleted, but its plugin remains on the cluster")
        for file, text in texts.items():
            own = [problem for problem in problems if problem.file == file]
            if has_errors(own):
                self._refuse(folder, file, text, [problem_view(problem) for problem in own])
            elif applied.get(file) != text:
                body: api.PluginsBody = {"plugins": [{"path": file, "yaml": text}]}
                try:
                    show_applied(self.client.post(("projects", self.project, "plugins"), body), folder)
                except Refused as error:
                    self._refuse(folder, file, text, _problems_of(error, file))
                else:
                    applied[file] = text
                    changed.append(folder.shown(file))
        return changed

    # -- jobs ----------------------------------------------------------------------------------------------------------

    def _jobs(self, folder: Folder, watch: Watch, *, again: bool) -> tuple[list[str], list[str]]:
        """Apply the jobs that have changed, and delete those that are gone. Return the names of both.

        again: send all jobs, because settings and plugins decide whether they are valid and what they read.
        """
        known = len(folder.problems)
        import_with(self.client, folder)
        jobs = self._with_implied_keys(folder, folder.jobs())
        errors = [problem for problem in folder.problems[known:] if problem.severity is Severity.ERROR]
        unreadable = {*errors} - self._imported(folder, watch)
        unused = unused_variables(folder, list(jobs.values()), folder.environment) if folder.environment else []
        show_problems([problem for problem in folder.ignored if problem not in self._ignored], folder)
        self._ignored = set(folder.ignored)
        read = self._read(folder, jobs.values(), watch)
        before = self._applied.jobs
        changed = {read[path].name for path in jobs if before.get(path) != read[path]}
        if again:  # they count as changed until they are sent
            before.update({path: _Job("", job.name, job.namespace) for path, job in before.items()})
        if unreadable or unused:  # a job would lose the asset or the defaults, or read the wrong variable
            problems = (*folder_problems(folder), *unused)
            places = [problem_view(problem) for problem in problems if problem.severity is Severity.ERROR]
            self._refuse(folder, WHOLE, None, places)
            return [], []
        owners: dict[str, str] = {}
        sent = []
        for path in sorted(jobs, key=lambda path: path not in before or before[path].name != read[path].name):
            if read[path].name and owners.setdefault(read[path].name, path) != path:
                self._refuse(folder, path, read[path], _taken(jobs[path], owners[read[path].name]))
            elif before.get(path) == read[path]:
                continue
            elif unsent := _unsent_files(folder, jobs[path]):
                watch.add([folder.root / IGNORE_FILE])
                self._refuse(folder, path, read[path], unsent)
            else:
                sent.append(jobs[path])
        self._find_renames(sent, owners)
        sent = [job for job in sent if read[job.file.path].name not in self.renamed.values()]
        responses = self._send(folder, sent, read)
        for response in responses:
            if changed.intersection(response["jobs"]) or response["warnings"]:
                show_applied(response, folder)
        applied = [name for response in responses for name in response["jobs"] if name in changed]
        return sorted(applied), self._delete(folder, jobs, [*owners, *self.renamed])

    def _with_implied_keys(self, folder: Folder, written: Iterable[FolderJob]) -> dict[str, FolderJob]:
        """Return the jobs by path. One that needed no files is parsed again if it or the project's top has changed."""
        jobs = {}
        top = hash(tuple(folder.packer.tree.names()))
        known, self._self_contained = self._self_contained, set()
        for job in written:
            file = job.file
            state = hash((top, file.path, file.text, file.parents, *file.assets.items()))
            jobs[file.path] = job if state in known else with_implied_keys(folder, job)
            if state in known or (jobs[file.path].file is file and not entries_of(file)):
                self._self_contained.add(state)
        return jobs

    def _find_renames(self, sent: Sequence[FolderJob], names: Collection[str]) -> None:
        """Set `renamed`, and print what is new in it. names: of all jobs in the folder."""
        known = self._applied.namespaces
        noted = self.rename_notes()
        new = [spec for job in sent if (spec := job.file.parsed.job) is not None and spec.name not in known]
        applied = self._job_names() if new else set()
        ours = applied & {*known, *self.renamed} if known or self.renamed else applied  # at the start, any may be
        new = [spec for spec in new if spec.name not in applied]
        self.renamed = renames(self.client, self.project, new, ours - {*names})
        for text in self.rename_notes():
            if text not in noted:
                formatting.note(text)

    def _imported(self, folder: Folder, watch: Watch) -> set[Problem]:
        """Watch what the jobs files have read. Report and return their errors, and report those of DAG files."""
        assert folder.importer is not None
        for file, result in folder.importer.results.items():
            watch.add(folder.root / name for name in result.read)
            if result.problems:
                watch.add([folder.root, folder.root / "src"])  # a missing module may be created there
                self._refuse(folder, file, None, [problem_view(problem) for problem in result.problems])
        by_file: dict[str, list[Problem]] = {}
        for problem in folder.dag_problems():
            by_file.setdefault(problem.file, []).append(problem)
        for file, problems in by_file.items():
            if has_errors(problems):
                self._refuse(folder, file, None, [problem_view(problem) for problem in problems])
            else:
                show_problems([one for one in problems if one not in self._of_dags], folder)
        self._of_dags = set(folder.dag_problems())
        return {problem for result in folder.importer.results.values() for problem in result.problems}

    def _read(self, folder: Folder, jobs: Iterable[FolderJob], watch: Watch) -> dict[str, _Job]:
        """Return the state of each job by its file. Only jobs that have changed are parsed."""
        read = {}
        watched = set()
        entries: dict[object, tuple[str, ...]] = {}
        for job in jobs:
            file = job.file
            texts = (job.file.text, job.file.parents)
            entries[texts] = self._entries[texts] if texts in self._entries else entries_of(file)
            for entry in entries[texts]:
                if (start := folder.packer.start(file.path, entry)) not in watched:
                    watched.add(start)
                    watch.add(folder.packer.paths(file.path, [entry]))
            packed, messages = folder.packer.pack(file.path, entries[texts])
            assets = [(path, hashlib.sha256(data).digest()) for path, data in file.assets.items()]
            content = job.namespace, texts, assets, sorted(file.executable), [one.digest for one in packed.values()]
            digest = hashlib.sha256(ascii((content, messages, file.matches)).encode()).hexdigest()
            applied = self._applied.jobs.get(file.path)
            if applied is None or applied.digest != digest:
                draft = file.parsed.draft
                applied = _Job(digest, draft.name if draft is not None else "", job.namespace)
            read[file.path] = applied
        self._entries = entries
        return read

    def _send(self, folder: Folder, jobs: Sequence[FolderJob], read: Mapping[str, _Job]) -> list[api.DeployedView]:
        """Apply all jobs that have no errors, and return the responses. An agent accepts all of a request or none."""
        try:
            body: api.DeploymentBody = {
                "move": True,
                "prune_partitions": True,
                "accept_defaults": True,
                "record": False,
            }
            responses = [deploy(self.client, Selection(folder, jobs), body)] if jobs else []
        except Refused as error:
            problems = _problems_of(error, jobs[0].file.path)
            if len(jobs) == 1:
                self._refuse(folder, jobs[0].file.path, read[jobs[0].file.path], problems)
                return []
            named = {problem["file"] for problem in error.problems if problem["severity"] == "error"}
            rest = [job for job in jobs if job.file.path not in named]
            alone = [[job] for job in jobs if job.file.path in named]
            parts = [rest, *alone] if alone else [jobs[: len(jobs) // 2], jobs[len(jobs) // 2 :]]
            return [response for part in parts for response in self._send(folder, part, read)]
        warned = {warning["file"] for response in responses for warning in response["warnings"]}
        for job in jobs:
            state = self._applied.jobs[job.file.path] = read[job.file.path]
            self._applied.namespaces[state.name] = state.namespace
            self.warned[state.name] = job.file.path in warned
        return responses

    def _delete(self, folder: Folder, jobs: Mapping[str, FolderJob], names: Iterable[str]) -> list[str]:
        """Delete the jobs that were applied from the folder and are no longer in it, and return their names.

        A job stays while a file with errors may still define it.
        """
        applied = self._applied
        if folder.unread:
            return []
        applied.jobs = {path: job for path, job in applied.jobs.items() if path in jobs}
        kept = {*names, *(job.name for job in applied.jobs.values())}
        broken = [job.file.text for path, job in jobs.items() if path in self.refused]
        deleted: list[str] = []
        for name in sorted(applied.namespaces.keys() - kept):
            if any(name in text for text in broken):
                continue
            with suppress_refused("job_in_replay"):  # the next change tries again
                response = deploy(
                    self.client, Selection(folder, []), {"deleted": {name: applied.namespaces[name]}, "record": False}
                )
                show_deployed(response, folder)
                deleted += response["deleted"]
                del applied.namespaces[name], self.warned[name]
        return deleted

    def _refuse(self, folder: Folder, what: str, content: object, problems: _Problems) -> None:
        """Print why a file is not applied, unless both it and the reasons are the same as last time.

        Jobs below one this.yaml share its errors, which are printed once.
        """
        shown = [problem for _content, earlier in self.refused.values() for problem in earlier]
        self.refused[what] = (content, problems)
        if self._reported.get(what) != self.refused[what]:
            show_problems([problem for problem in problems if problem not in shown], folder)
            name = what if what == WHOLE else folder.shown(what)
            if is_inline(what):  # the file's other jobs are applied
                name = f"the {what.partition('#')[2]} job in {name}"
            formatting.note(f"{name} was not applied; fix it and save again")


def _problems_of(error: Refused, file: str) -> _Problems:
    """Return the problems of a refusal. Raises it again if the same request can succeed later."""
    if error.status in TEMPORARY and not error.problems:
        raise error
    return error.problems or [problem_view(Problem(file, 1, 1, "", str(error)))]


def _unsent_files(folder: Folder, job: FolderJob) -> _Problems:
    """Return the errors about paths that a job reads, but that its runs would lack. An agent cannot see them."""
    parsed = job.file.parsed
    if parsed.job is None:
        return []
    problems = review(parsed.job, unsent_file_problems(folder, job, parsed))
    return [problem_view(problem) for problem in problems]


def _taken(job: FolderJob, other: str) -> _Problems:
    parsed = job.file.parsed
    return [problem_view(problem) for problem in duplicate_names([(other, parsed), (job.file.path, parsed)])]
