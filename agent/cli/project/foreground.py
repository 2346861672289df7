"""One rendered instance in the foreground, as a child process or a container. It needs only POSIX, and no agent."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Final

from agent.cli.terminal import formatting
from agent.config import offered_volumes
from agent.config.settings import AgentConfig
from agent.config.task_environment import for_development, passed, shared_python_cache
from agent.errors import ConfigError
from agent.jobspec.bundle import Bundle, SensorSpec, spec_of
from agent.jobspec.errors import PluginError
from agent.jobspec.file_params import files_in, path_of
from agent.jobspec.render.compile import Compiled
from agent.jobspec.render.declared_tables import is_written_by
from agent.jobspec.render.launch import Launch, attempt_environment, launch
from agent.jobspec.secret_search import SecretSearch, sought
from agent.jobspec.workdir import has_workdir, has_workspace
from agent.util.docker_volumes import Volume
from agent.util.kept_names import KEEP, folder_name, terms_of
from agent.worker.results.output_collector import FILES, VALUE, CollectedOutputs, collect, read_value
from agent.worker.start.attempt_folder import AttemptFolder
from agent.worker.start.deployed_files import Workdir
from agent.worker.start.volume_mounts import mounts_of
from executors.base import Mount
from executors.container_paths import DATA_DIRECTORY, KEEP_DIRECTORY, WORKSPACE_DIRECTORY, XCOM_DIRECTORY
from executors.errors import ExecutorError
from executors.local import cloud_identity
from executors.local.python_tools import PythonCache
from prime._contract import COMMAND, KEPT, OUTPUTS_BYTES_MAX, WORKDIR

PROCESS: Final = "process"
# as in a shell
NOT_EXECUTABLE = 126
NOT_FOUND = 127
SIGNALLED = 128
_OF_TERMINAL: Final = (
    *("HOME", "USER", "LOGNAME", "SHELL", "TMPDIR", "LANG", "LC_*"),
    *("TERM", "TERMINFO", "COLORTERM", "NO_COLOR", "PAGER", "EDITOR", "PYTHONBREAKPOINT"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Execution:
    """An instance that is ready to run.

    Attributes:
        instance: the name of `compiled`, or that of one of its items.
        archives: the packed entries of the job's `files`.
        values: the files of `in/.values/` that its inputs name, each in pieces.
        uploads: the local file for each file param.
        command: what runs in its place; () = the instance itself.
        root: the project's folder, which gets the folders of `airflow.keep`; None = no task runs.
    """

    bundle: Bundle
    compiled: Compiled
    instance: str
    scheduled_at: datetime
    archives: Mapping[str, bytes]
    in_container: bool
    root: Path | None = None
    values: Sequence[Iterable[bytes]] = ()
    uploads: Mapping[str, Path] = field(default_factory=dict)
    command: Sequence[str] = ()


def job_dir(scratch: Path, *, in_container: bool) -> str:
    """Return the $JOB_DIR of an instance that `execute` runs in a folder."""
    return DATA_DIRECTORY if in_container else str(scratch / "job")


def execute(execution: Execution, scratch: Path | None = None) -> tuple[int, CollectedOutputs]:
    """Run an instance with this program's input and output. Return its exit code and outputs. Raises PluginError.

    scratch: a `closed_folder`, if the instance was rendered with its `job_dir`.
    """
    compiled = execution.compiled
    config = {**compiled.environment, **compiled.secrets}
    executor = "docker" if execution.in_container else PROCESS
    knows_command = any(COMMAND.encode() in program for program in compiled.programs.values())
    start = launch(execution.bundle, compiled.instance, config, executor, compiled.secrets)
    mounts = mounts_of(execution.bundle, compiled.instance, executor, _local_volumes()) if execution.root else ()
    with closed_folder() if scratch is None else nullcontext(scratch) as root:
        folder = AttemptFolder(root / "job")
        folder.fill(compiled, is_local=not execution.in_container)
        for entry, archive in execution.archives.items():
            folder.unpack(entry, [archive], compiled.files)
        for number, pieces in enumerate(execution.values):
            with folder.new_value(number) as file:
                file.writelines(pieces)
        for name, value in files_in(execution.bundle.job.params, execution.bundle.params).items():
            with execution.uploads[name].open("rb") as source, folder.new_upload(path_of(name, value)) as copy:
                shutil.copyfileobj(source, copy)
        variables = _variables(execution, config, folder.directory)
        if keep := _kept_folder(execution, execution.root) if execution.root and KEEP in config else None:
            place = KEEP_DIRECTORY if execution.in_container else str(keep)
            variables[KEPT] = terms_of(place, "exec", time.time_ns() // 10**6, is_new=True)
        if execution.command and knows_command:
            variables[COMMAND] = shlex.join(execution.command)
        elif execution.command:
            start = replace(start, entrypoint=tuple(execution.command), argv=())
        if execution.in_container:
            code = _run(*_docker_run(start, variables, folder.directory, keep, mounts), folder.directory)
        else:
            variables = _of_this_machine(root) | variables
            if execution.root is not None:
                for note in cloud_identity.notes(os.environ, variables):
                    formatting.note(note)
                variables |= cloud_identity.chosen(os.environ, variables)
            place = variables["WORKSPACE"] if WORKDIR in variables else str(folder.directory)
            if compiled.beside_files:
                place = str(folder.directory / "in")
            code = _run([*(start.entrypoint or ()), *start.argv], variables, Path(place))
        secrets = tuple(sought(compiled.secret_values, compiled.secrets))
        search = SecretSearch(secrets, is_written_by(execution.bundle, execution.scheduled_at))
        return code, _outputs(folder.directory, search)


@contextmanager
def closed_folder() -> Iterator[Path]:
    """Yield a folder that only this user can enter, and remove it afterwards: it holds secrets."""
    with tempfile.TemporaryDirectory(prefix="prime-exec-", ignore_cleanup_errors=True) as name:
        yield Path(name).resolve()
    if os.path.lexists(name):
        formatting.note(f"note: {name} contains another user's files, perhaps from a container; remove it manually")


def _variables(execution: Execution, config: Mapping[str, str], directory: Path) -> dict[str, str]:
    """Return the variables that an agent would set, and create the workspace that they name."""
    bundle = execution.bundle
    name = execution.compiled.instance
    variables = attempt_environment(bundle, name, execution.scheduled_at, execution.instance, config) | {
        "JOB_DIR": DATA_DIRECTORY if execution.in_container else str(directory),
        "OPTIMUS_HOST": "",
        "OPTIMUS_HOSTNAME": "",
        "PRIME_RUN_ID": str(uuid.uuid4()),
        "PRIME_ATTEMPT": "1",
    }
    if has_workspace(bundle) and not isinstance(spec_of(bundle.job, name), SensorSpec):
        workspace = directory / "workspace"
        workspace.mkdir()
        workspace.chmod(0o777)
        variables["WORKSPACE"] = WORKSPACE_DIRECTORY if execution.in_container else str(workspace)
        variables["WORKSPACE_LOST"] = "false"
        if has_workdir(bundle):
            workdir = Workdir(workspace, any_user=execution.in_container)
            workdir.deploy({entry: entry for entry in execution.archives}, lambda entry: [execution.archives[entry]])
    return variables


def _local_volumes() -> dict[str, Volume]:
    """Return the volumes that the user's environment offers. Raises PluginError."""
    try:
        return offered_volumes.offered(offered_volumes.of_environment(os.environ))
    except ConfigError as error:
        raise PluginError(str(error)) from error


def _kept_folder(execution: Execution, root: Path) -> Path:
    """Return the folder that lasts between the commands in this project. It is that of no agent."""
    own = root.absolute() / ".prime"
    bundle = execution.bundle
    own.mkdir(mode=0o700, exist_ok=True)
    (own / ".gitignore").write_text("*\n")
    folder = own / "exec-keep" / folder_name(f"{bundle.project}/{bundle.namespace}", "")
    folder.mkdir(parents=True, exist_ok=True)
    if execution.in_container:
        folder.chmod(0o777)
    formatting.note(f"note: the `airflow.keep` folders are in {folder}")
    return folder


def _of_this_machine(root: Path) -> dict[str, str]:
    """Return what a task of `prime dev` gets from its agent, with the same cache of packages, and the terminal."""
    names = (*for_development(os.environ), *_OF_TERMINAL)
    config = AgentConfig(data_dir=root, task_environment=names, python_cache=shared_python_cache(os.environ))
    cache = PythonCache(config.python_cache_dir.absolute(), config.python_cache_max_bytes)
    cache.create(None)
    return {"LANG": "C.UTF-8", "PATH": os.defpath, **passed(config, os.environ), **cache.variables(None)}


def _docker_run(
    start: Launch, variables: Mapping[str, str], directory: Path, keep: Path | None, volumes: Iterable[Mount]
) -> tuple[list[str], dict[str, str]]:
    """Return the command that runs a container, and its environment. Every user can read arguments, but not that."""
    words = ["docker", "run", "--rm", "--init", "--interactive"]
    words += ["--tty"] if sys.stdin.isatty() and sys.stdout.isatty() else []
    words += [f"--workdir={WORKSPACE_DIRECTORY}"] if start.in_workspace else []
    mounts = {
        DATA_DIRECTORY: directory,
        XCOM_DIRECTORY: directory / "out",
        WORKSPACE_DIRECTORY: directory / "workspace",
        **({KEEP_DIRECTORY: keep} if keep else {}),
    }
    words += [f"--volume={source}:{target}" for target, source in mounts.items() if source.exists()]
    for volume in volumes:  # unlike --volume, this creates no missing folder
        mode = ",readonly" if volume.read_only else ""
        words.append(f"--mount=type=bind,source={volume.source},target={volume.target}{mode}")
    of_docker = {name for name in variables if name in ("PATH", "HOME") or name.startswith("DOCKER_")}
    words += [f"--env={name}={value}" if name in of_docker else f"--env={name}" for name, value in variables.items()]
    program, *arguments = start.entrypoint or ("",)
    words += [] if start.entrypoint is None else [f"--entrypoint={program}"]
    hidden = {name: value for name, value in variables.items() if name not in of_docker}
    return [*words, "--", start.image, *arguments], {**os.environ, **hidden}


def has_docker() -> bool:
    """Return whether this machine has the command `docker`."""
    return shutil.which("docker") is not None


def _run(words: Sequence[str], environment: Mapping[str, str], directory: Path) -> int:
    """Run a program to its end, and return the exit code that a shell would report."""
    sys.stdout.flush()
    child: subprocess.Popen[bytes] | None = None
    early: list[int] = []

    def pass_on(number: int, _frame: object) -> None:
        if child is None:  # the program may run before `Popen` returns
            early.append(number)
        elif number not in (signal.SIGINT, signal.SIGQUIT) or not _has_terminal():  # a terminal sends these to both
            child.send_signal(number)

    numbers = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGHUP)
    heeded = (number for number in numbers if signal.getsignal(number) != signal.SIG_IGN)  # such as under `nohup`
    before = {number: signal.signal(number, pass_on) for number in heeded}
    try:
        child = subprocess.Popen(words, env=environment, cwd=directory)
    except OSError as error:
        formatting.note(f"error: cannot start {words[0]}: {error.strerror}")
        return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
    else:
        for received in early:
            child.send_signal(received)
        code = child.wait()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    return code if code >= 0 else SIGNALLED - code


def _has_terminal() -> bool:
    """Return whether this program is in the foreground of a terminal."""
    for descriptor in (0, 1, 2):
        with suppress(OSError):
            return os.tcgetpgrp(descriptor) == os.getpgrp()
    return False


def _outputs(directory: Path, secrets: SecretSearch) -> CollectedOutputs:
    """Return the outputs that an agent would keep. The files are read here, because its way to do that needs Linux."""
    value = directory / "out" / VALUE
    if kept := read_value(lambda: value.open("rb") if value.is_file() else None, lambda: secrets):
        return kept if kept.large is None else CollectedOutputs(kept.large.shown, kept.note)
    found: dict[str, bytes | ExecutorError | None] = dict.fromkeys((*FILES, VALUE))
    for name in FILES:
        try:
            if (file := directory / "out" / name).is_file():
                with file.open("rb") as stream:
                    found[name] = stream.read(OUTPUTS_BYTES_MAX + 1)
        except OSError as error:
            found[name] = ExecutorError(error.strerror or str(error))
    return collect(directory.parent, directory, lambda: secrets, found)
