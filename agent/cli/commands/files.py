"""`prime files`: the files that jobs keep between runs, and the changes that are held with a job."""

from __future__ import annotations

import functools
import os
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, Literal, cast

import click

from agent.cli import common
from agent.cli.common import REFUSED, USAGE, count, fail, format_option, listed, project_name, project_option
from agent.cli.completion import applied_jobs
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import ByteProgress
from agent.cli.terminal.values import size_text
from agent.client.uploads import FileBody
from prime._left_files import named

if TYPE_CHECKING:
    from agent.cli import api
    from agent.project.folder import Folder

CANNOT_WRITE: Final = 74  # the exit code
EVERYTHING: Final = "."
_held_option: Final = click.option(
    "--held", default="", metavar="JOB", shell_complete=applied_jobs, help="Use this job's held changes instead."
)


@dataclass(frozen=True, slots=True)
class _Store:
    """The kept files of one namespace, on a cluster or on a private agent."""

    client: api.Client
    project: str
    namespace: str
    is_local: bool

    @property
    def url(self) -> tuple[Literal["projects"], str, Literal["namespaces"], str, Literal["files"]]:
        return "projects", self.project, "namespaces", self.namespace, "files"


def _on_a_store[F: Callable[..., Any]](command: F) -> F:
    """Add the options that select a store, and pass it to a command as its first argument."""

    @click.option("--namespace", help="Default: the project's only namespace, or that of the job in --held.")
    @click.option("--local", is_flag=True, help="Use the files of `prime job run --local`.")
    @project_option
    @format_option
    @functools.wraps(command)
    def wrapped(*, namespace: str | None, local: bool, project: str | None, **options: Any) -> None:
        name = project_name(project)
        with common.client_errors(), _local_client(name) if local else _cluster_client() as client:
            namespace = namespace or _default_namespace(None if local else client, name, options.get("held", ""))
            command(_Store(client, name, namespace, local), **options)

    return common.agent_options(cast("F", wrapped))


@contextmanager
def _cluster_client() -> Iterator[api.Client]:
    yield common.make_client()


@contextmanager
def _local_client(project: str) -> Iterator[api.Client]:
    from agent.cli.commands.local_files import LocalFiles
    from agent.cli.commands.private_agents import is_plain
    from agent.cli.project.environment import take_dev_environment
    from agent.client.client import Client
    from agent.testing.private_agent import PROCESS, PrivateAgent

    take_dev_environment()
    folder = common.open_folder()
    if project != folder.valid_project.name:
        fail(
            f"--local uses the files of the current project, {folder.valid_project.name}", USAGE, hint="omit --project"
        )
    store = LocalFiles(folder)
    plain = is_plain("`prime files --local`")
    with PrivateAgent([PROCESS], purpose="local", options=store.agent_options, plain=plain) as agent, store.locked():
        client = Client([agent.url], common.user_name())
        client.put(["projects", project], {})
        yield cast("api.Client", client)


def _default_namespace(client: api.Client | None, project: str, job: str) -> str:
    """Return the namespace of a job, or else the project's only one. client: None = only the folder is asked."""
    from agent.cli.commands.local_job import find

    if job:
        return client.get(("projects", project, "jobs", job))["job"]["namespace"] if client else find(job)[1].namespace
    if (found := _declared_namespaces(project)) is None:
        found = list(client.get(("projects", project))["namespaces"]) if client else []
    if len(found) != 1:
        fail(f"each namespace keeps its own files; choose one with --namespace ({listed(found)})", USAGE)
    return found[0]


def _declared_namespaces(project: str) -> list[str] | None:
    """Return the namespaces in the current folder, or None if it is not that project's."""
    folder = _folder_of(project)
    return None if folder is None else [namespace.name for namespace in folder.valid_project.namespaces]


def _folder_of(project: str) -> Folder | None:
    """Return the current folder if it is that project's."""
    folder = common.folder_here()
    if folder is None or folder.project is None or folder.project.name != project:
        return None
    return folder


@click.group(cls=LazyGroup)
def files() -> None:
    """Files that jobs keep between runs, as listed in `keep`."""


@files.command("list")
@_held_option
@_on_a_store
def list_files(store: _Store, held: str) -> None:
    """List a namespace's kept files, and name the jobs that have held changes."""
    formatting.output(store.client.get(store.url, held=held, consistent=True), _show)


def _show(found: api.KeptFilesAnswer) -> None:
    rows = [
        (one["path"], one["kind"], size_text(one["size"]) if one["kind"] == "file" else None, one["modified_at"])
        for one in found["files"]
    ]
    formatting.table(["PATH", "KIND", "SIZE", "MODIFIED"], rows)
    if found["message"] is not None:
        formatting.note(formatting.cell(f"run {found['run']}: {found['message']}"))
    elif found["held_jobs"]:
        formatting.note(f"held: {listed(found['held_jobs'])}; see `prime files list --held {found['held_jobs'][0]}`")


@files.command("get")
@click.argument("path", default=EVERYTHING)
@click.option(
    "--dir",
    "folder",
    default=".",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Folder to write to. Default: the current one.",
)
@click.option("--force", is_flag=True, help="Replace files of the same name.")
@_held_option
@_on_a_store
def get_files(store: _Store, path: str, folder: Path, held: str, *, force: bool) -> None:
    """Download a kept file or folder to DIR/PATH. Without PATH, download everything."""
    url: Final = ("projects", store.project, "namespaces", store.namespace, "files", "archive")

    def fetch(into: IO[bytes]) -> None:
        into.truncate(into.seek(0))
        into.writelines(store.client.text(url, file=path, held=held, consistent=True))

    with tempfile.TemporaryFile() as archive:
        store.client.patient(functools.partial(fetch, archive))
        archive.seek(0)
        try:
            written = _extract(archive, folder, force=force)
        except (OSError, tarfile.FilterError) as error:
            fail(formatting.cell(f"cannot write to {folder}: {error}"), CANNOT_WRITE)
    summary = f"saved {written[0]}" if len(written) == 1 else f"saved {count(len(written), 'file')} in {folder}"
    formatting.output({"files": written}, formatting.cell(summary))
    if (project := common.folder_here()) is not None and folder.resolve() == project.root.resolve():
        formatting.note("note: list the copy in .primeignore, or the next apply may upload it as a project file")


def _extract(archive: IO[bytes], folder: Path, *, force: bool) -> list[str]:
    """Unpack an archive, and return its files. The old journals of a database go, because they would corrupt it."""
    from agent.jobspec.keep import journals_of

    with tarfile.TarFile(fileobj=archive) as members:
        names = [member.name for member in members if not member.isdir()]
        in_the_way = [one for name in names for one in (name, *journals_of(name)) if os.path.lexists(folder / one)]
        if in_the_way and not force:
            hint = "choose another folder with --dir, or add --force"
            fail(formatting.cell(f"this would replace {named(in_the_way)}"), REFUSED, hint=hint)
        for name in in_the_way:
            if (folder / name).parent.resolve().is_relative_to(folder.resolve()):  # the filter rejects any other
                (folder / name).unlink(missing_ok=True)
        members.extractall(folder, filter=_as_own_file)  # noqa: S202  the filter keeps it inside the folder
    return [str(folder / name) for name in names]


def _as_own_file(member: tarfile.TarInfo, folder: str) -> tarfile.TarInfo:
    checked = tarfile.tar_filter(member, folder)
    return checked.replace(uid=None, gid=None, mtime=member.mtime if member.isreg() else None)  # type: ignore[arg-type]


@files.command("put")
@click.argument("source", metavar="FILE", type=click.Path(exists=True, path_type=Path))
@click.argument("path", required=False)
@click.option("--force", is_flag=True, help="Upload it although another version is kept, there or by local runs.")
@_on_a_store
def put_files(store: _Store, source: Path, path: str | None, *, force: bool) -> None:
    """Upload a file or folder, which tasks then find at PATH. Default: its path in the project folder."""
    _refuse_unknown_namespace(store)
    if not (source.is_file() or source.is_dir()):
        fail(formatting.cell(f"{source} is neither a file nor a folder"), USAGE)
    path = path or _path_in_project(source)
    with tempfile.NamedTemporaryFile() as archive:
        try:
            _pack(source, path, archive)
            if not (force or store.is_local):
                _refuse_outdated_copy(store, source, path)
        except OSError as error:
            fail(formatting.cell(f"cannot read {error.filename or source}: {error.strerror}"), USAGE)
        body = FileBody(Path(archive.name))
        with ByteProgress("uploading", body.size) as progress:
            body.on_progress = progress.set
            done = store.client.upload(store.url, body, is_named=False, replace=force or None)
    formatting.output(done, formatting.cell(f"kept {named(done['paths'])}"))


def _refuse_outdated_copy(store: _Store, source: Path, path: str) -> None:
    """Exit if local runs have changed a file, because they never update its copy in the project folder."""
    from agent.cli.project.local_store import refuse_other_version

    if (folder := _folder_of(store.project)) is not None:
        refuse_other_version(folder, store.namespace, source, path)


def _refuse_unknown_namespace(store: _Store) -> None:
    """Exit if neither the project's folder nor the cluster has the namespace, because an upload would create it."""
    declared = _declared_namespaces(store.project)
    if declared is None or store.namespace in declared:
        return
    projects = store.client.get(("projects",))["projects"]
    if not any(one["name"] == store.project and store.namespace in one["namespaces"] for one in projects):
        fail(f"the project has no namespace {store.namespace}; choose one of {listed(declared)}", USAGE)


def _path_in_project(source: Path) -> str:
    folder = common.folder_here()
    root = (folder.root if folder is not None else Path()).resolve()
    absolute = source.resolve() if source.name in ("", "..") else source.parent.resolve() / source.name
    if not absolute.is_relative_to(root):
        hint = f"say where tasks should find it, as in `prime files put {source} {absolute.name}`"
        fail(formatting.cell(f"{source} is outside the project folder"), USAGE, hint=formatting.cell(hint))
    return str(absolute.relative_to(root))


def _pack(source: Path, path: str, into: IO[bytes]) -> None:
    """Write a file with its journals, or a folder without its temporary files. Exits if that is too much."""
    from agent.file_store.manifest import BYTES_MAX, LIMITS
    from agent.file_store.skipped import is_installed, is_scratch
    from agent.jobspec.keep import JOURNALS, kept_path

    with common.exit_on(ValueError):
        path = kept_path(path)
    if path == EVERYTHING and not source.is_dir():
        fail(formatting.cell(f"PATH must include the file's name, as in {source.name}"), USAGE)
    size = 0

    def is_skipped(member: tarfile.TarInfo) -> bool:
        if member.name == path:
            return False
        name = member.name.removeprefix("./")
        on_disk = f"{source.resolve()}{member.name.removeprefix(path)}"
        return member.isdev() or is_scratch(name, on_disk) or (member.isdir() and is_installed(name, [path], on_disk))

    def wanted(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        nonlocal size
        archive.inodes.clear()  # type: ignore[attr-defined]  # so that a hard link is stored as a copy
        if is_skipped(member):
            return None
        if (size := size + member.size) > BYTES_MAX:
            fail(formatting.cell(f"{source} is too large, because a namespace can keep {LIMITS}"), USAGE)
        return member

    with tarfile.TarFile(fileobj=into, mode="w") as archive:
        for ending in ("", *JOURNALS):
            if (file := Path(f"{source.resolve()}{ending}")).exists():
                archive.add(file, path + ending, filter=wanted)
    into.flush()


@files.command("rm")
@click.argument("path", required=False)
@_held_option
@_on_a_store
def remove_files(store: _Store, path: str | None, held: str) -> None:
    """Delete a kept file or folder for good; `.` is everything. With --held, discard a job's changes and release it."""
    if path == "" or (path is None) != bool(held):  # an unset shell variable must not delete everything
        fail("pass either PATH or --held JOB", USAGE)
    done = store.client.delete(store.url, file=path or EVERYTHING, held=held)
    formatting.output(done, formatting.cell(f"discarded the held changes of {held}" if held else f"deleted {path}"))
