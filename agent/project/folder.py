"""A project folder, read from disk: the project file, presets, plugins, and jobs with their assets.

Jobs are the files named exactly `job.yaml` below a namespace's `job.path`, except in the `assets` folder of a job. The
`this.yaml` files from the job's own folder up to the project's apply to it. Jobs files define more (`jobs_files.py`),
and so do DAG files (`airflow/`) and a prime.yaml (`inline_jobs.py`).

Files with almost such a name (`Job.yml`, `this.yaml.txt`) are warnings, because their content has no effect. Files that
editors and desktops leave behind (`query.sql~`, `.DS_Store`) are left out.

A file is named by its path below the project folder, wherever the command runs. The agent gets that name, so the same
folder always gives the same jobs. `Folder.shown` turns it into a path that the user can type.
"""

# ruff: noqa: PTH118, PTH120, PTH206  `Path` would triple the time for thousands of jobs

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final

from agent.jobspec.errors import Position, Problem, Severity, has_errors
from agent.jobspec.project_files import OPTIMUS_FILE, PRIME_FILE, is_inline
from agent.project import jobs_files
from agent.project.command_packages import JobPacker
from agent.project.disk import LINK, Reader, entries_in, location, overlap
from agent.project.followers import Followers, WrittenProject
from agent.project.kept_imports import KeptImports
from agent.project.layout import ASSETS, JOB_FILE, PARENT_FILE, PLUGINS, find_folder, project_files, why_no_project
from agent.project.plugin_folder import read_plugins
from agent.project.sent_files import Packer

if TYPE_CHECKING:
    from agent.jobspec.files.job import ParsedJob
    from agent.jobspec.files.plugin import Plugin
    from agent.jobspec.files.project import NamespaceConfig, ProjectConfig, WindowPreset
    from agent.project.airflow.dag_folders import DagFolder, Importing
    from agent.project.inline_jobs import InlineJob

UNNAMED: Final = ""  # the namespace of jobs outside any project
_USUAL: Final = frozenset({JOB_FILE, ASSETS})  # the content of most folders of jobs

_PATTERN: Final = re.compile(r"""job["']?\s*:[\s>|+-]*["']?[\w.-]*\*""")  # in a dependency

_Parents = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class JobOnDisk:
    """A job as written by its author.

    Args:
        parents: (path, text) of the `this.yaml` files above it, nearest first.
        executable: the assets with an execute bit.
        names: returns the names of the jobs in its project.
        modules: the entries of `files` that prime has chosen for its functions, if its author has listed none.
    """

    path: str
    text: str
    assets: dict[str, bytes]
    parents: _Parents
    executable: frozenset[str] = frozenset()
    names: Callable[[], Collection[str]] = field(default=tuple, repr=False, compare=False)
    modules: tuple[str, ...] = ()

    @cached_property
    def parsed(self) -> ParsedJob:
        """The job with its problems. It is parsed at the first use."""
        from agent.jobspec.files.job import parse_job

        return parse_job(self.text, self.path, self.parents, self.names)

    @property
    def lists_files(self) -> bool:
        """Whether an author has set its `files`, if only to an empty list."""
        spec = self.parsed.draft
        has_only_modules = spec is not None and spec.files and set(spec.files) == set(self.modules)
        return "files" in self.parsed.positions and not has_only_modules

    @property
    def matches(self) -> tuple[str, ...]:
        """The jobs that the patterns in its dependencies match. A job that seems to have none is not parsed."""
        texts = (self.text, *(text for _path, text in self.parents))
        return self.parsed.matches if any(map(_PATTERN.search, texts)) else ()


@dataclass(frozen=True, slots=True)
class FolderJob:
    """A job on disk, with its namespace."""

    namespace: str
    file: JobOnDisk
    packer: Packer | None = field(default=None, repr=False, compare=False)  # that of its folder
    folder: Folder | None = field(default=None, repr=False, compare=False)  # None: its dbt models are not listed
    has_implied_keys: bool = field(default=False, compare=False)  # see `checks/implied_keys.py`

    @property
    def may_have_models(self) -> bool:
        """Whether it may ask for the models of dbt. It is not parsed for that."""
        return self.folder is not None and self.mentions("MODELS")

    def mentions(self, word: str) -> bool:
        """Return whether a word is in its file, or in one that it inherits from."""
        return word in self.file.text or any(word in text for _path, text in self.file.parents)


@dataclass(slots=True)
class Folder(Reader):
    """The content of a project folder.

    Attributes:
        project: None outside a project, or if its project file has errors. `is_project` tells the two cases apart.
        project_file: the name of that file.
        environment: the one whose variables `project` has (`environments.enter`), "" = none.
        has_schedules: the key `schedules` of that environment.
        broken_plugins: the likely names of plugins whose files have errors. No shipped plugin runs in their place.
        plugin_files: (path, text) of each plugin, with the content of its `program_files`.
        unread: the folders that could not be searched for jobs, and the jobs files and DAG files with errors.
        packer: reads the entries of the jobs' `files`, when they are needed.
        reads_assets: false = its jobs come without their assets.
        dags: the result of each namespace's DAG files, once they are read.
        dag_importing: imports them; None = a child process does, without secrets.
        importer: runs the jobs files and DAG files; None = they are left out.
        imports_at_once: its jobs files are imported on all cores. They can get in each other's way and lose jobs, so
            this is not for commands that change a cluster, or for their plans.
        inherits_windows: false = its jobs lack what they take from the job in `after`.
        runs_locally: nothing leaves this machine, so its jobs also get the ignored files that they read.
        listings: what dbt has listed, or the error, by the hash of its config and files (`dbt_listing.py`).
    """

    is_project: bool = False
    project: ProjectConfig | None = None
    project_file: str = OPTIMUS_FILE
    environment: str = ""
    has_schedules: bool = True
    presets: dict[str, WindowPreset] = field(default_factory=dict)
    plugins: dict[str, Plugin] = field(default_factory=dict)
    broken_plugins: set[str] = field(default_factory=set)
    plugin_files: list[tuple[str, str]] = field(default_factory=list)
    program_files: list[Path] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)
    reads_assets: bool = True
    imports_at_once: bool = False
    inherits_windows: bool = True
    runs_locally: bool = False
    dags: dict[str, DagFolder] = field(default_factory=dict, repr=False, compare=False)
    dag_importing: Importing | None = field(default=None, repr=False, compare=False)
    listings: dict[str, bytes | str] = field(default_factory=dict, repr=False, compare=False)
    _names: set[str] | None = field(default=None, repr=False, compare=False)
    _kept: dict[str, set[str]] | None = field(default=None, repr=False, compare=False)
    _inline: dict[str, InlineJob] | None = field(default=None, repr=False, compare=False)
    _modules: dict[str, None] = field(default_factory=dict)  # the Python files that were seen beside jobs
    packer: Packer = field(init=False, repr=False, compare=False)
    importer: jobs_files.Importer | None = field(init=False, repr=False, compare=False)
    followers: Followers = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        Reader.__post_init__(self)
        self.packer = JobPacker(self.root, self.project_file)
        self.set_project(self.project)
        self.importer = jobs_files.Importer(self._real_root, self.packer)
        self.followers = Followers(self._as_written)

    @property
    def valid_project(self) -> ProjectConfig:
        """The content of the project file, for a caller that has already ruled out errors in it."""
        assert self.project is not None
        return self.project

    def set_project(self, project: ProjectConfig | None) -> None:
        """Take the content of the project file, which also decides what the packer refuses."""
        self.project = project
        self.packer.password_exemptions = frozenset(project.password_exemptions if project else ())

    def jobs(
        self, below: Path | None = None, *, chosen: Callable[[bytes], object] | None = None
    ) -> Iterator[FolderJob]:
        """Yield the jobs of all namespaces, ordered by path. below: only those in this folder, or this one file.

        A file that is given as `below` may have any name. Unreadable files are added to `problems`.

        chosen: in a project, only the jobs for whose file's content it is true. The assets of others are not read, and
        no jobs file is run.
        """
        jobs = self._written_jobs(below, chosen)
        if not self.inherits_windows or self.project is None:
            yield from jobs
        elif chosen is None:
            yield from (job for job, is_known in map(self._following, jobs) if is_known)
        else:
            yield from self._following_without_imports(jobs)

    def _following(self, job: FolderJob) -> tuple[FolderJob, bool]:
        """Return a job with what it takes from the job that it follows, and whether that is known."""
        parents, problem = self.followers.following(job.file)
        if problem is not None:
            self._add_of_definitions(jobs_files.file_of(job.file.path), [problem])
        if parents != job.file.parents:
            job = replace(job, file=replace(job.file, parents=parents))
        return job, problem is None or problem.severity is not Severity.ERROR

    def _following_without_imports(self, jobs: Iterable[FolderJob]) -> Iterator[FolderJob]:
        """Yield the same for the jobs whose followed jobs are in YAML files."""
        followers = Followers(lambda: self._as_written(imports=False))
        for job in jobs:
            parents = followers.following(job.file).parents
            if followers.is_complete:
                yield replace(job, file=replace(job.file, parents=parents))

    def _written_jobs(self, below: Path | None, chosen: Callable[[bytes], object] | None) -> Iterator[FolderJob]:
        dags = list(self._dags(below)) if chosen is None else []
        inline = list(self._inline_jobs(chosen)) if self._has_prime_file(below) else []
        if below is not None and below.is_file():
            if self._has_prime_file(below):
                yield from inline
                return
            if self._has_dags(below) and not jobs_files.NAME.fullmatch(below.name) and below.suffix != ".yaml":
                yield from dags
                return
            is_python = below.suffix == ".py"
            yield from self._named_jobs_file(location(below)) if is_python else [self._named_job(below)]
            return
        if self.project is None:
            if not self.is_project:
                base = (below or self.root).resolve()
                yield from self._jobs_in(UNNAMED, base, self._job_files(base, (), None))
            return
        yield from inline
        bases = self._bases()
        files = {}
        for name, base in bases.items():
            others = frozenset(str(other) for other in bases.values() if other != base)
            files[name] = self._job_files(base, others, below and below.resolve())
        if chosen is None and self.imports_at_once:
            self._read_ahead((name, Path(path)) for name in files for path, _ in files[name] if path.endswith(".py"))
        for name, base in bases.items():
            yield from self._jobs_in(name, base, files[name], chosen)
        if chosen is None and below is None:
            self._warn_of_unread_modules()
        yield from dags

    def _has_prime_file(self, below: Path | None) -> bool:
        """Return whether a path is the project's prime.yaml or its folder. None stands for the whole project."""
        if not self.is_project or self.project_file != PRIME_FILE:
            return False
        if below is None or below.resolve() == self._real_root:
            return True
        return location(below) == self._real_root / PRIME_FILE

    def read_inline(self) -> Mapping[str, InlineJob]:
        """Return the jobs of a prime.yaml by their paths. The first call adds their problems."""
        if self.project is None or not self.project.inline_jobs:
            return {}
        if self._inline is None:
            from agent.project.inline_jobs import read_inline_jobs

            self._inline, problems = read_inline_jobs(self.project.inline_jobs)
            self._add_of_definitions(PRIME_FILE, problems)
        return self._inline

    def _inline_jobs(self, chosen: Callable[[bytes], object] | None) -> Iterator[FolderJob]:
        """Yield the jobs of a prime.yaml. chosen: see `jobs`."""
        defined = [job.defined for job in self.read_inline().values()]
        if not defined:
            return
        namespace = self.valid_project.namespaces[0].name
        inherited = self._inherited(namespace, self._real_root / PRIME_FILE)
        self._add_of_definitions(PRIME_FILE, list(inherited.image_errors(defined)))
        for file, _job in self._followed(defined, inherited.parents):
            if chosen is None or chosen(file.text.encode()):
                yield FolderJob(namespace, file, self.packer, self)

    def origin(self, path: str, key: str, line: int) -> tuple[Position, str] | None:
        """Return the place and the key in prime.yaml of a problem with an inline job, and otherwise None."""
        job, _slash, asset = path.partition(f"/{ASSETS}/")
        if not is_inline(path) or (written := self.read_inline().get(job)) is None:
            return None
        return written.asset_origin(asset, line) if asset else written.origin(key)

    def at_origin(self, problem: Problem) -> Problem:
        """Return a problem with an inline job at its place in prime.yaml, and any other problem unchanged."""
        origin = self.origin(problem.file, problem.key, problem.line)
        return problem if origin is None else replace(problem, key=origin[1], **origin[0]._asdict())

    def keyword_for(self, path: str, key: str) -> str:
        """Return the keyword with which a jobs file has set a key of the job with this path, or ""."""
        imported = self.importer.results.get(jobs_files.file_of(path)) if self.importer is not None else None
        jobs = imported.jobs if imported is not None else ()
        return next((job.keywords.keyword_for(key) for job in jobs if job.path == path and job.keywords), "")

    def paths_of(self, namespace: NamespaceConfig) -> list[str]:
        """Return the files and folders that define the jobs of a namespace, without a default folder that is absent."""
        absent = namespace.has_default_path and not (self.root / namespace.job_path).exists()
        paths = [path for path in namespace.paths if not (absent and path == namespace.job_path)]
        return [*paths, PRIME_FILE] if namespace.has_inline_jobs else paths

    @property
    def defaults(self) -> _Parents:
        """The project's `edition` as a this.yaml. Without it, a 0.30.0 agent would read the jobs by other rules."""
        return ((self.project_file, "edition: 2027\n"),) if self.project and self.project.has_edition else ()

    def keep_imports(self, named: Collection[str] = (), *, is_read: bool = True) -> None:
        """From now on, import only the jobs files that have changed. For the arguments see `KeptImports`."""
        lines = self.importer.lines if self.importer is not None else {}
        kept = KeptImports(self._real_root, named, is_read=is_read)
        self.importer = jobs_files.Importer(self._real_root, self.packer, kept)
        self.followers = Followers(self._as_written)
        self.importer.lines = lines
        self._names = None

    def drop_kept_imports(self) -> bool:
        """Let all jobs files be imported again if a kept result was used, and return whether that is so."""
        if was_used := bool(self.importer and self.importer.kept and self.importer.kept.was_used):
            self.keep_imports(is_read=False)
        return was_used

    def _read_ahead(self, paths: Iterable[tuple[str, Path]]) -> None:
        """Import some jobs files at once. paths: each with its namespace."""
        if self.importer is None:
            return
        quiet = Reader(self.root)  # `_defined` reports what cannot be read
        files = []
        for namespace, path in paths:
            if (name := self.name(path)) not in self.importer.results and jobs_files.imports_prime(
                text := quiet.read(path)
            ):
                files.append((name, text, self._inherited(namespace, path)))
        self.importer.read_ahead(files, self._job_folders())

    def _inherited(self, namespace: str, path: Path) -> jobs_files.Inherited:
        """Return what the jobs in a jobs file inherit. Without an owner, a job has its namespace as one."""
        owner = (self.name(path), f'owner: "{namespace}"\n')
        return jobs_files.Inherited(
            parents=(*self._parents(self._above(path.parent, namespace)), owner, *self.defaults),
            requirements=next((one.requirements for one in self.valid_project.namespaces if one.name == namespace), ""),
            plugins={one.name: repr((one.default_config, one.default_assets)) for one in self.plugins.values()},
        )

    def _warn_of_unread_modules(self) -> None:
        """Warn of each Python file that defines jobs, although it is no jobs file and none imports it."""
        if self.importer is None or self.unread:
            return
        read = {name for one in self.importer.results.values() for name in one.read}
        quiet = Reader(self.root)
        for path in map(Path, self._modules):
            is_read = jobs_files.NAME.fullmatch(path.name) or self.name(path) in read
            if not is_read and jobs_files.defines_jobs(quiet.read(path)):
                self.ignore(path, f"this file's jobs are ignored because of its name; rename it to {path.stem}_jobs.py")

    def _job_folders(self) -> list[str]:
        return [os.path.normpath(space.job_path) for space in self.valid_project.namespaces if space.job_path]

    def dag_problems(self, below: Path | None = None) -> list[Problem]:
        """Return the refusals and warnings of the DAG files that have been read. below: only those that concern it."""
        found = (problem for folder in self.dags.values() for problem in folder.problems)
        return [one for one in found if below is None or overlap(self._real_root / one.file, location(below))]

    def _has_dags(self, below: Path | None) -> list[NamespaceConfig]:
        """Return the namespaces with DAG files in or above a path."""
        spaces = self.project.namespaces if self.project is not None and self.importer is not None else ()
        place = self._real_root if below is None else below.resolve()
        sources = ((one, one.airflow.dag_sources) for one in spaces if one.airflow)
        return [one for one, paths in sources if any(overlap((self.root / path).resolve(), place) for path in paths)]

    def _dags(self, below: Path | None) -> Iterator[FolderJob]:
        """Yield the jobs of the DAG files at or below a path."""
        for space in self._has_dags(below):
            found = self._read_dags(space)
            self.unread += sorted({problem.file for problem in found.errors}.difference(self.unread))
            for job, parents in found.jobs:
                if below is None or (self.root / jobs_files.file_of(job.path)).resolve().is_relative_to(
                    below.resolve()
                ):
                    file = JobOnDisk(job.path, job.text, job.assets, parents, names=self.job_names)
                    yield FolderJob(space.name, file, self.packer)

    def _read_dags(self, space: NamespaceConfig) -> DagFolder:
        from agent.project.airflow.dag_folders import read_dags
        from agent.project.airflow.imports import DagImport

        def parents(file: str) -> _Parents:
            return self._parents(self._above((self._real_root / file).parent, space.name))

        assert self.importer and self.project and space.airflow  # noqa: PT018
        if space.name not in self.dags:
            top = os.path.commonpath(space.airflow.dag_sources)
            common = parents(top if (self.root / top).is_file() else os.path.join(top, PARENT_FILE))
            order = DagImport(self.packer, space.name, space.airflow, self.project.variables | space.variables, common)
            found = self.dags[space.name] = read_dags(order, parents, self.dag_importing, self.dags)
            self.importer.lines.update({job.path: job.line for job, _parents in found.jobs})
        return self.dags[space.name]

    def job_files(self) -> list[JobOnDisk]:
        """Return all jobs of the project without their assets. It adds nothing to `problems`."""
        return [job.file for job in self._without_assets(inherits_windows=True).jobs()]

    def kept_paths(self, namespace: str) -> Collection[str]:
        """Return the entries of `keep` in all jobs of a namespace, as of the first call."""
        if self._kept is None:
            self._kept = {}
            for job in self._without_assets(inherits_windows=False).jobs():
                if job.mentions("keep") and (spec := job.file.parsed.draft) is not None:
                    self._kept.setdefault(job.namespace, set()).update(spec.keep or ())
        return self._kept.get(namespace, ())

    def _as_written(self, *, imports: bool = True) -> WrittenProject:
        """imports: also search the jobs files and DAG files."""
        plain = self._without_assets(inherits_windows=False)
        searches = [lambda: (job.file for job in plain.jobs(chosen=bool))]
        if imports:
            searches.append(lambda: (job.file for job in plain.jobs()))
        return WrittenProject(self.valid_project.name, self.presets, searches, plain.unread)

    def _without_assets(self, *, inherits_windows: bool) -> Folder:
        """Return a folder with its own `problems`, which shares the results of this one's imports."""
        plain = Folder(self.root, self.is_project, self.project, self.project_file, reads_assets=False)
        plain._names = self._names
        plain._inline = self._inline
        plain.unread = [name for name in self.unread if name == PRIME_FILE]
        plain.importer = self.importer
        plain.dags = self.dags
        plain.followers = self.followers
        plain.inherits_windows = inherits_windows
        plain.dag_importing = self.dag_importing
        return plain

    def job_names(self) -> Collection[str]:
        """Return the names of all jobs of the project, as of the first call."""
        from agent.jobspec.files.job import names_in

        if self._names is None:
            self._names = names_in(file.text for file in self.job_files())
        return self._names

    def _jobs_in(
        self,
        namespace: str,
        base: Path,
        files: Iterable[tuple[str, bool]],
        chosen: Callable[[bytes], object] | None = None,
    ) -> Iterator[FolderJob]:
        """Yield the jobs of one namespace. There can be thousands, so paths are texts, and each this.yaml is read once.

        files: the result of `_job_files`. chosen: see `jobs`.
        """
        inherited: dict[str, _Parents] = {}  # by the folder above a job's
        tops = str(base), str(self._real_root)
        for path, is_usual in files:
            if path.endswith(".py"):
                yield from self._defined(namespace, Path(path)) if chosen is None else ()
                continue
            if chosen is not None and not chosen(self._bytes(path)):
                continue
            directory = os.path.dirname(path)
            above = os.path.dirname(directory)
            if directory in tops:
                yield self._job(namespace, path, self._parents(self._above(Path(directory), namespace)))
                continue
            own = () if is_usual else self._parents([Path(directory)])
            if above not in inherited:
                inherited[above] = self._parents(self._above(Path(above), namespace))
            yield self._job(namespace, path, own + inherited[above])

    def _named_jobs_file(self, path: Path) -> Iterator[FolderJob]:
        """Yield the jobs of a Python file that the user has named."""
        namespace = self._namespace_of(path)
        if namespace and jobs_files.NAME.fullmatch(path.name) and jobs_files.imports_prime(self.read(path)):
            yield from self._defined(namespace, path)
        else:
            expected = "jobs.py or NAME_jobs.py in a namespace folder, with `import prime`"
            self._add(Problem(self.name(path), 1, 1, "", f"is not a jobs file; expected {expected}"))

    def _defined(self, namespace: str, path: Path) -> Iterator[FolderJob]:
        """Yield the jobs of a jobs file."""
        if self.importer is None or self.project is None:
            return
        name = self.name(path)
        known = len(self.problems)
        if not jobs_files.imports_prime(text := self.read(path)):
            self.unread += [name] if len(self.problems) > known else []
            return
        inherited = self._inherited(namespace, path)
        parents = inherited.parents
        found = self.importer.load(
            name,
            text,
            self._job_folders(),
            lambda job: entries_of(JobOnDisk(job.path, job.text, {}, parents)),
            inherited,
        )
        jobs = self._followed(found.jobs, parents)
        problems = [*found.problems, *found.warnings]
        problems += inherited.image_errors(found.jobs)
        self._add_of_definitions(name, problems)
        if has_errors(problems):
            return
        for file, _job in jobs:
            yield FolderJob(namespace, file, self.packer, self)

    def _followed(
        self, defined: Iterable[jobs_files.Defined], parents: _Parents
    ) -> list[tuple[JobOnDisk, jobs_files.Defined]]:
        """Return jobs that keywords define, each with its file, and let other jobs inherit their windows."""
        jobs = []
        for job in defined:
            modules = () if job.lists_files else job.files
            jobs.append(
                (JobOnDisk(job.path, job.text, job.assets, parents, names=self.job_names, modules=modules), job)
            )
        self.followers.add(jobs)
        return jobs

    def _add_of_definitions(self, file: str, problems: Sequence[Problem]) -> None:
        """Add the problems of a file that defines several jobs. After an error, its jobs are not all known."""
        for problem in problems:
            self._add(problem)
        self.ignored |= {problem: None for problem in problems if problem.severity is Severity.WARNING}
        if has_errors(problems) and file not in self.unread:
            self.unread.append(file)

    def _job_files(self, base: Path, others: Collection[str], below: Path | None) -> list[tuple[str, bool]]:
        """Return every job.yaml and jobs file below `base` in order, each with whether it has only `assets` nearby.

        Skips the assets of jobs and hidden folders. Links to folders are not followed.

        Args:
            base: a resolved path, like the other arguments.
            others: further folders to skip.
            below: only this folder is searched, and the way to it.
        """
        wanted = os.path.join(below or base, "")
        found = []
        pending = [str(base)] if below is None or overlap(base, below) else []
        while pending:
            directory = pending.pop()
            folders, files = entries_in(directory, self._not_searched)
            is_job = any(entry.name == JOB_FILE for entry in files)
            is_wanted = os.path.join(directory, "").startswith(wanted)
            if is_wanted and ASSETS not in directory[len(str(base)) :].split(os.sep):
                found += [(entry.path, False) for entry in files if jobs_files.NAME.fullmatch(entry.name)]
                self._modules |= {entry.path: None for entry in files if entry.name.endswith(".py")}
            if not is_wanted:
                folders = [entry for entry in folders if wanted.startswith(entry.path + os.sep)]
            elif is_job:
                is_usual = _USUAL.issuperset(entry.name for entry in (*folders, *files))
                found.append((os.path.join(directory, JOB_FILE), is_usual))
            else:
                self.warn_of_almost(Path(directory), JOB_FILE)
            for entry in folders:
                if entry.name.startswith(".") or (is_job and entry.name == ASSETS) or entry.path in others:
                    continue
                if not entry.is_symlink():
                    pending.append(entry.path)
                elif not overlap(Path(entry.path).resolve(), base):
                    self.ignore(Path(entry.path), LINK)
        return sorted(found, key=lambda job: job[0].split(os.sep))

    def _not_searched(self, error: OSError) -> None:
        """Add a warning about a folder that cannot be listed. It is no error: it may be one such as `lost+found`."""
        path = Path(error.filename)
        self.ignore(path, f"cannot be read: {error.strerror}; jobs in it are ignored")
        if self.name(path) not in self.unread:
            self.unread.append(self.name(path))

    def job(self, path: Path) -> FolderJob:
        """Return the job in one file. Its namespace is the innermost one whose folder contains the file."""
        job = self._named_job(path)
        return job if self.project is None else self._following(job)[0]

    def _named_job(self, path: Path) -> FolderJob:
        path = location(path)
        namespace = self._namespace_of(path)
        return self._job(namespace, str(path), self._parents(self._above(path.parent, namespace)), named=True)

    def _namespace_of(self, path: Path) -> str:
        bases = self._bases() if self.project is not None else {}
        containing = [name for name, base in bases.items() if path.is_relative_to(base)]
        return max(containing, key=lambda name: len(bases[name].parts), default=UNNAMED)

    def defining_line(self, name: str) -> int | None:
        """Return the line of a jobs file that defines the job with this path. None: the path is that of a file."""
        return self.importer.lines.get(name) if self.importer is not None else None

    def shown(self, name: str) -> str:
        """Return the path to a file from the current folder. From three folders up it is absolute."""
        path = self.root / jobs_files.file_of(name)
        relative = os.path.relpath(path)
        return relative if not relative.startswith(os.path.join("..", "..", "..")) else str(path)

    def _bases(self) -> dict[str, Path]:
        """Return the folder of each namespace. A missing folder, or one with two namespaces, is a problem."""
        bases: dict[str, Path] = {}
        for index, namespace in enumerate(self.valid_project.namespaces):
            if not namespace.job_path:
                continue
            base = (self.root / namespace.job_path).resolve()
            if base.is_dir() and base not in bases.values():
                bases[namespace.name] = base
                continue
            if namespace.has_default_path:
                continue
            wrong = "belongs to another namespace" if base.is_dir() else "does not exist"
            message = f"the folder {namespace.job_path} for namespace {namespace.name} {wrong}"
            self._add(Problem(self.project_file, 1, 1, f"namespaces[{index}].job.path", message))
        return bases

    def _job(self, namespace: str, path: str, parents: _Parents, *, named: bool = False) -> FolderJob:
        """Return the job in a file whose folder is resolved."""
        text = self.read(path, named=named)
        assets, executable = (
            self._assets(os.path.join(os.path.dirname(path), ASSETS)) if self.reads_assets else ({}, frozenset())
        )
        inside = path.removeprefix(f"{self._real_root}{os.sep}")
        name = self.name(Path(path)) if inside == path else inside.replace(os.sep, "/")
        file = JobOnDisk(name, text, assets, parents + self.defaults, executable, self.job_names)
        return FolderJob(namespace, file, self.packer, self)

    def _parents(self, folders: list[Path]) -> _Parents:
        """Return the names and texts of the `this.yaml` files in these folders."""
        found = []
        for path in (folder / PARENT_FILE for folder in folders):
            if path.is_file() or path.is_symlink():  # its target may be gone
                found.append((self.name(path), self.read(path)))
            else:
                self.warn_of_almost(path.parent, PARENT_FILE)
        return tuple(found)

    def _above(self, directory: Path, namespace: str) -> list[Path]:
        """Return a job's folder and those above it in the project.

        If the namespace's folder is a link to a place outside the project, the folders above the link follow.
        """
        root = self._real_root
        above = [directory, *directory.parents]
        if root in above:
            return above[: above.index(root) + 1]
        folders = [directory]
        namespaces = self.project.namespaces if self.project is not None else ()
        for link in (root / space.job_path for space in namespaces if space.name == namespace):
            base = link.resolve()
            linking = Path(os.path.abspath(link)).parents  # noqa: PTH100  `resolve` would follow the link
            folders = [folder for folder in above if folder.is_relative_to(base)]
            folders += [folder for folder in linking if folder.is_relative_to(root)]
        return folders


def entries_of(file: JobOnDisk) -> tuple[str, ...]:
    """Return the valid entries of a job's `files` and `requirements`, also of one with errors."""
    texts = (file.text, *(text for _path, text in file.parents))
    if not any("files" in text or "requirements" in text for text in texts):
        return ()  # saves parsing
    from agent.jobspec.requirements import requirements_keys

    draft = file.parsed.draft
    return (*(draft.files or ()), *requirements_keys(draft)) if draft is not None else ()


def load_project(root: Path, expected: str = OPTIMUS_FILE) -> Folder:
    """Read only the project file. That is enough for commands that need the name of the project or its host.

    expected: the file to read if the folder no longer has a project file, so that the error names it.
    """
    from agent.jobspec.files.project import parse_project

    names = project_files(root)
    folder = Folder(root, is_project=True, project_file=names[-1] if names else expected)
    text = folder.read(root / folder.project_file)
    if len(names) > 1:
        message = f"conflicts with {OPTIMUS_FILE} in the same folder"
        hint = f"move the keys of {OPTIMUS_FILE} to {PRIME_FILE}, and delete {OPTIMUS_FILE}"
        folder.problems.append(Problem(PRIME_FILE, 1, 1, "", message, hint=hint))
    elif not names and text and (reason := why_no_project(root / expected)):
        folder.problems.append(Problem(expected, 1, 1, "", f"is no longer a project file: {reason}"))
    if not folder.problems:
        project, problems = parse_project(text, folder.project_file)
        folder.set_project(project)
        folder.problems += problems
    return folder


def load_folder(start: Path) -> Folder:
    """Read the project that contains `start`. Outside a project, return the folder. The result has the problems."""
    root = find_folder(start)
    if root is None:
        return Folder(start if start.is_dir() else start.parent)
    folder = load_project(root)
    folder.read_inline()
    _load_presets(folder)
    spaces = folder.project.namespaces if folder.project is not None else ()
    sources = (one.airflow for one in spaces if one.airflow)
    found = read_plugins(folder, shared=any(one.mounts or one.plugins == PLUGINS for one in sources))
    folder.plugins = found.valid
    folder.broken_plugins = found.broken
    folder.plugin_files = found.texts
    folder.program_files = found.programs
    return folder


def _load_presets(folder: Folder) -> None:
    from agent.jobspec.files.project import parse_presets

    if folder.project is None or not folder.project.preset_path:
        return
    path = folder.root / folder.project.preset_path
    if not path.is_file():
        message = f"the file {folder.project.preset_path} does not exist"
        folder.problems.append(Problem(folder.project_file, 1, 1, "project.preset_path", message))
        return
    text = folder.read(path)
    if not text and any(problem.file == folder.name(path) for problem in folder.problems):  # it cannot be read
        return
    presets, problems = parse_presets(text, folder.name(path))
    folder.presets = presets or {}
    folder.problems += problems
