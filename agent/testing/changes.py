"""The tests that the changes since a git revision can affect."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from agent.errors import PrimeError
from agent.jobspec.errors import SpecError, has_errors
from agent.jobspec.files.plugin import BUILTIN, parse_plugin
from agent.jobspec.instances import plugins_named
from agent.jobspec.partitions import family_of
from agent.jobspec.project_files import is_inline
from agent.project.folder import Folder, entries_of, load_folder
from agent.project.layout import ASSETS, ENVIRONMENTS_FILE, JOB_FILE, PARENT_FILE, PLUGINS, project_files
from agent.testing.case import Case, Scope
from agent.testing.case_files import SUFFIX
from agent.testing.job_index import JobIndex
from agent.testing.sandbox import jobs_of

LINKS_MAX: Final = 40  # that are followed from one file, as by Linux


class NoRevision(PrimeError):
    """git cannot compare the project folder with a revision. The message is git's."""


@dataclass(frozen=True, slots=True)
class Affected:
    """The tests that changes can affect. unassigned: a changed file of no particular job, which affects all tests."""

    cases: Sequence[Case]
    unassigned: str = ""


def affected_tests(index: JobIndex, cases: Sequence[Case], revision: str) -> Affected:
    """Return those of some tests that the changes since the branch left a revision can affect. Raises NoRevision."""
    root = index.folder.root.resolve()
    base = _git(root, "merge-base", "--", revision, "HEAD").decode().strip()
    paths = _changed_paths(root, base)
    files = _changed_names(index, cases, paths)
    jobs, in_entries = _with_changed_entries(index, paths)
    for file in sorted(files):
        concerned = _concerned(index, file, in_entry=file in in_entries)
        if concerned is None:
            return Affected(cases, file)
        jobs |= concerned
    if jobs and not jobs >= {case.job for case in cases}:
        jobs = _with_neighbours(index, cases, jobs, base)
    return Affected([case for case in cases if case.job in jobs or case.file in files])


def _top(root: Path) -> Path:
    """Return the folder of the repository."""
    return Path(os.fsdecode(_git(root, "rev-parse", "--show-toplevel")).removesuffix("\n")).resolve()


def _changed_paths(root: Path, base: str) -> set[Path]:
    """Return the changed, new and removed files of the whole repository: links can lead out of the project."""
    top = _top(root)
    difference = _git(top, "diff", "--name-only", "--no-renames", "-z", base, "--")
    new = _git(top, "ls-files", "--others", "--exclude-standard", "-z")
    return {top / os.fsdecode(name) for name in (*difference.split(b"\0"), *new.split(b"\0")) if name}


def _changed_names(index: JobIndex, cases: Iterable[Case], paths: Collection[Path]) -> set[str]:
    """Return the changed files of the project by their names in it. A link has changed if its target has."""
    folder = index.folder
    root = index.folder.root.resolve()
    bases = [root, *((root / path).resolve() for space in folder.valid_project.namespaces for path in space.paths)]
    found = {os.path.relpath(path, root) for path in paths if any(map(path.is_relative_to, bases))}
    for name in {*_files_read(index), *(case.file for case in cases)}:
        if any(place in paths for step in _links_from(root / name) for place in (step, *step.parents)):
            found.add(name)
    return found


def _with_changed_entries(index: JobIndex, paths: set[Path]) -> tuple[set[str], set[str]]:
    """Return the jobs with one of these changed paths in an entry of `files`, and the names of those paths."""
    packer = index.folder.packer
    root = index.folder.root.resolve()
    removed = [path for path in paths if not os.path.lexists(path)]
    changed: dict[tuple[Path, str], set[Path]] = {}  # by entry, which many jobs can share
    jobs = set()
    for name in index.names:
        file = index.source(name).file
        for entry in entries_of(file):
            start = packer.start(file.path, entry)
            if start not in changed:
                read = {step for path in packer.paths(file.path, [entry]) for step in _links_from(path)}
                above = {folder for parent in {path.parent for path in read} for folder in (parent, *parent.parents)}
                changed[start] = paths & (read | above) | {one for one in removed if not read.isdisjoint(one.parents)}
            if changed[start]:
                jobs.add(name)
    return jobs, {os.path.relpath(path, root) for found in changed.values() for path in found}


def _files_read(index: JobIndex) -> Iterator[str]:
    """Yield the names of the files that the project and its jobs consist of."""
    yield from _of_project(index.folder)
    yield from (name for name, _text in index.folder.plugin_files)
    yield from map(index.folder.name, index.folder.program_files)
    for file in (index.source(name).file for name in index.names):
        yield from (file.path, *(name for name, _text in file.parents))
        yield from (str(PurePosixPath(file.path).parent / ASSETS / name) for name in file.assets)


def _of_project(folder: Folder) -> list[str]:
    """Return the files that concern all jobs."""
    presets = [os.path.normpath(folder.valid_project.preset_path)] if folder.valid_project.preset_path else []
    return [folder.project_file, ENVIRONMENTS_FILE, *presets]


def _links_from(path: Path) -> Iterator[Path]:
    """Yield a path and each path that its links lead through, as written and without the links among its folders."""
    for _ in range(LINKS_MAX):
        real = Path(os.path.realpath(path.parent), path.name)
        yield from (Path(os.path.normpath(path)), real)
        if not real.is_symlink():
            return
        path = real.parent / real.readlink()


def _git(root: Path, *words: str, environment: Mapping[str, str] | None = None) -> bytes:
    try:
        done = subprocess.run(
            ["git", *words], cwd=root, env={**os.environ, **(environment or {})}, capture_output=True, check=False
        )
    except OSError as error:
        raise NoRevision(f"cannot run git: {error.strerror}") from error
    if done.returncode:
        # `merge-base` says nothing if there is no common commit, as in a clone without history.
        reason = done.stderr.decode(errors="replace").strip().partition("\n")[0].removeprefix("fatal: ")
        raise NoRevision(reason or "no common ancestor with HEAD; fetch the history first")
    return done.stdout


def _with_neighbours(index: JobIndex, cases: Sequence[Case], changed: set[str], base: str) -> set[str]:
    """Return the changed jobs, those downstream of them, and those with a test that runs a job of either kind.

    The dependencies before the change count too: a job that has lost its upstream behaves differently.
    """
    with tempfile.TemporaryDirectory(prefix="prime-changes-") as place:
        before = _index_at(index.folder.root, base, Path(place))
        if before is None:
            return set(index.names)
        indexes = (index, before)
        found = dict.fromkeys(changed | {before.of_folder(index.source(name).file.path) for name in changed} - {""})
        for name in (line := list(found)):  # grows in the loop
            for project, downstream in (key for one in indexes for key in one.graph.downstreams((index.project, name))):
                if project == index.project and downstream not in found:
                    found[downstream] = None
                    line.append(downstream)
        wide = (case for case in cases if case.scope in (Scope.DOWNSTREAM, Scope.PIPELINE) and case.job not in found)
        return {*found, *(case.job for case in wide if any(_runs_any(one, case, found) for one in indexes))}


def _runs_any(index: JobIndex, case: Case, jobs: Collection[str]) -> bool:
    try:
        return case.job in index.names and any(family_of(job.spec) in jobs for job in jobs_of(index, case))
    except SpecError:  # the test reports it
        return True


def _index_at(root: Path, commit: str, place: Path) -> JobIndex | None:
    """Return the jobs of a project at a commit, None if they cannot all be read. place: an empty folder for them."""
    git = ("-c", "core.sparseCheckout=false", "-c", "core.splitIndex=false")
    own_index = {"GIT_INDEX_FILE": str(place / "index")}
    _git(root, *git, "read-tree", commit, environment=own_index)
    top = _top(root)
    old_root = place / "tree" / root.resolve().relative_to(top)
    for start in dict.fromkeys((root.resolve(), top)):  # the whole repository only if links lead out of the project
        _git(start, *git, "checkout-index", "--all", "--force", f"--prefix={place / 'tree'}/", environment=own_index)
        if not project_files(old_root):
            continue
        folder = load_folder(old_root)
        index = JobIndex(folder) if folder.project is not None else None
        if index is not None and not has_errors(folder.problems):
            return index
    return None


def _concerned(index: JobIndex, file: str, *, in_entry: bool) -> set[str] | None:
    """Return the jobs that read a file. None: it belongs to no particular job, so any test may depend on it.

    in_entry: whether it belongs to the `files` of some job. Those jobs are not returned.
    """
    path = PurePosixPath(file)
    if file in _of_project(index.folder) or (path.name == JOB_FILE and not index.of_folder(file)):
        return None
    if path.parts[0] == PLUGINS and not file.endswith(SUFFIX):
        return set(_users(index, file))
    found = set()
    for name in index.names:
        source = index.source(name).file.path
        folder = PurePosixPath(source).parent
        is_own = path.is_relative_to(folder) and not is_inline(source)  # an inline job has no folder of its own
        if is_own or (path.name == PARENT_FILE and folder.is_relative_to(path.parent)):
            found.add(name)
    return found if found or in_entry or file.endswith(SUFFIX) else None


def _users(index: JobIndex, file: str) -> Iterator[str]:
    """Yield the jobs with the plugin in a file. If the file has gone or has errors, these are all jobs.

    A job whose plugin does not exist counts too, because the file may have had that name.
    """
    text = dict(index.folder.plugin_files).get(file, "")
    plugin, _problems = parse_plugin(text, file)
    known = {*index.folder.plugins, *BUILTIN}
    for name in index.names:
        try:
            used = plugins_named(index.job(name).spec).values()
        except SpecError:
            continue
        if plugin is None or any(one == plugin.name or one not in known for one in used):
            yield name
