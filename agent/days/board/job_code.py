"""The code of a job or of a run: its own assets and `files`, and the scripts in its config. Nothing is rendered."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import PurePosixPath
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.files.plugin import SHELL, Plugin, script_asset
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import TaskSpec
from agent.jobspec.python_calls import Kind, module_files, step_kind
from agent.service.context import Context
from agent.service.file_archives import FileArchives
from agent.service.hidden_files import hidden_files
from agent.service.jobs.dag_descriptions import description_of
from agent.store.errors import BlobError
from prime._dag_contract import DAG_FILE, VALUES_FILE, source_of

LISTED_MAX: Final = 2000  # paths (P12)
TEXT_BYTES_MAX: Final = 512 * 1024
LANGUAGES: Final = {".py": "python", ".sql": "sql", ".sh": "shell", ".yaml": "yaml", ".yml": "yaml"}
_INLINE: Final = {"SCRIPT": "shell", "COMMAND": "shell", "QUERY": "sql"}  # keys of a config whose value is code
_GENERATED: Final = (DAG_FILE, VALUES_FILE, ".")  # how the names of prime's own assets begin


class CodeEntry(msgspec.Struct, frozen=True):
    """Where the task or a step begins. `name`: of its function or its DAG's task, "" = the whole file."""

    instance: str
    path: str
    name: str = ""


class CodeFile(msgspec.Struct, frozen=True):
    """A file as it was applied.

    - `language`: `python`, `sql`, `shell`, `yaml`, or "" for any other.
    - `template`: whether a run renders it.
    - `text`: null if it is no UTF-8 text, or has more than 512 KiB, or is hidden.
    - `hidden`: whether reading it requires the `user` role, because it may contain a password.
    """

    path: str
    language: str
    template: bool
    size: int
    text: str | None
    hidden: bool = False


class JobCode(msgspec.Struct, frozen=True):
    """The code of a job. A script in a config has the path of its key, such as `task.config.SCRIPT`.

    - `paths`: at most 2,000 of `path_count`: those of `entries`, then other code, then the rest.
    - `file`: the requested one, or else the first. Null if the job has none.
    """

    entries: list[CodeEntry]
    paths: list[str]
    path_count: int
    file: CodeFile | None


async def code_of(
    context: Context,
    archives: FileArchives,
    source: JobBlob | Bundle,
    plugins: Mapping[str, Plugin],
    path: str | None,
    *,
    reads_all: bool,
) -> JobCode:
    """Return the code of an applied job or of a run's bundle. Raises Refusal("unknown_file", "gone").

    reads_all: False leaves out the text of the `hidden_files`.
    """
    tasks = tasks_of(source.job)
    inline = {_key_path(task, key): task.config[key] for task in tasks.values() for key in _inline_keys(task)}
    with _refusing_gone(source):
        listings = {digest: await archives.listing(digest) for digest in (source.files or {}).values()}
        description = await description_of(context, source)
    packed = {name: digest for digest, listing in listings.items() for name in listing.files}
    known = {*inline, *packed, *(name for name in source.assets if not name.startswith(_GENERATED))}
    dag = PurePosixPath(description["dags"], description["file"]).as_posix() if description else ""
    dag = source_of(description["mounts"], dag) if description else ""
    found = (_entry(name, task, plugins.get(task.name), known, source.assets, dag) for name, task in tasks.items())
    entries = [entry for entry in found if entry is not None]
    first = dict.fromkeys(entry.path for entry in entries)
    paths = [*first, *sorted(known - first.keys(), key=lambda name: (not name.endswith((".py", ".sql")), name))]
    path = next(iter(paths), None) if path is None else path
    with _refusing_gone(source):
        if path is None:
            file = None
        elif path not in known:
            raise Refusal("unknown_file", f"job {source.job.name} has no file {path!r}", 404)
        elif path in inline:
            file = _file(path, inline[path].encode(), template=True, language=_INLINE[path.rpartition(".")[2]])
        elif path in source.assets:
            file = _file(path, await context.load(source.assets[path]), template=True)
        elif (size := listings[packed[path]].files[path].size) > TEXT_BYTES_MAX:
            file = CodeFile(path, "", template=False, size=size, text=None)
        elif not reads_all and await hidden_files(archives, source.files or {}, [path]):
            file = CodeFile(path, "", template=False, size=size, text=None, hidden=True)
        else:
            file = _file(path, (await archives.contents([packed[path]], [path]))[path], template=False)
    return JobCode(entries, paths[:LISTED_MAX], len(paths), file)


@contextmanager
def _refusing_gone(source: JobBlob | Bundle) -> Iterator[None]:
    try:
        yield
    except BlobError as error:
        raise Refusal("gone", f"the files of {source.job.name} are not available: {error}", 410) from error


def _inline_keys(task: TaskSpec) -> list[str]:
    return [key for key in _INLINE if task.config.get(key, "").strip()]


def _key_path(task: TaskSpec, key: str) -> str:
    return f"{task_path(task)}.config.{key}"


def _entry(
    instance: str, task: TaskSpec, plugin: Plugin | None, known: Collection[str], assets: Collection[str], dag: str
) -> CodeEntry | None:
    """Return where a task begins, or None if none of the known paths says so. dag: the file of the job's DAG."""
    name = ""
    config = {**(plugin.default_config if plugin else {}), **task.config}
    step = step_kind(config)
    if step.kind in (Kind.FUNCTION, Kind.SPLIT):
        name = step.function.partition(":")[2]
        wanted = list(module_files(task))
    elif step.of_dag:
        name = step.task_id
        wanted = [dag]
    else:
        script = script_asset(assets) if task.name == SHELL.name else None
        wanted = [*(_key_path(task, key) for key in _inline_keys(task)), script or config.get("FILE", "")]
    return next((CodeEntry(instance, path, name) for path in wanted if path in known), None)


def _file(path: str, data: bytes, *, template: bool, language: str = "") -> CodeFile:
    try:
        text = data.decode() if len(data) <= TEXT_BYTES_MAX and b"\0" not in data else None
    except UnicodeDecodeError:
        text = None
    return CodeFile(path, language or LANGUAGES.get(PurePosixPath(path).suffix, ""), template, len(data), text)
