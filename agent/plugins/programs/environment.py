"""The virtual environment of an attempt, from a cache that the attempts of a host share.

An environment is named after everything that decides its content (`packages.Request.key`). A start that finds it needs
neither uv nor a network. The cache has these parts:

    environments/KEY/        the environment. Its file `ready` is written last, and has the time of the last use
    environments/KEY.use     locked shared by every attempt that uses or builds it, and exclusively for its removal
    environments/KEY.build   locked by the attempt that builds it
    downloads/               uv's own cache, whose files the environments link to
    downloads.use            locked shared during every build, and exclusively for the removal of the downloads
    pythons/                 interpreters that uv has downloaded
    bytecode/                the compiled modules of projects, which have a limit of their own (`prime/_bytecode.py`)

The kernel releases the locks of an attempt however it ends. An agent with a full disk takes the same locks to make room
(`agent/maintenance/python_cache.py`). The process executor sets PRIME_UV, PRIME_CACHE and PRIME_CACHE_BYTES. In a
container they are missing: uv is on the PATH, and the cache ends with the container.

An image can have such a cache in the folder that PRIME_BUILT names (`prime job install`). Attempts only read it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shlex
import signal
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

from prime._contract import (
    ALLOW,
    BYTECODE_FOLDER,
    CACHE,
    CACHE_BYTES,
    COMMAND,
    EDITS_WATCHED,
    INPUTS_FILE,
    INSTALLED_FILE,
    LEFT_FILE,
    NOT_INSTALLED,
    PLUGIN_FOLDER,
    UV,
    WRONG_CONFIG,
)

from .packages import Request, RequestError, request_of, unused, unused_version
from .uv_settings import build_variables, with_pip_settings

READY: Final = "ready"
BUILT: Final = "PRIME_BUILT"
SOURCES: Final = "PRIME_SOURCES"
"""The variable with folders that an environment searches after its packages, as it would an editable install."""
OWN_FILES: Final = (PLUGIN_FOLDER, ".env", ".secret", LEFT_FILE, INPUTS_FILE)  # prime's, in `in/`
_ADD_SOURCES: Final = f"import os, sys; sys.path += filter(None, os.environ.get('{SOURCES}', '').split(os.pathsep))\n"
_LOCK_DESCRIPTOR_MIN: Final = 10  # a shell script may redirect any lower one
_ROOM_BYTES: Final = 256 * 2**20  # with less free space, the cache keeps no downloads


class _BuildError(Exception):
    """uv has failed."""


class NotBuilt(Exception):
    """The cache lacks an environment, and this process may not build it."""


def fail(message: str, code: int = WRONG_CONFIG) -> NoReturn:
    """Print an error and end the attempt."""
    _note(f"error: {message}")
    raise SystemExit(code)


def _note(message: str) -> None:
    sys.stderr.write(f"{message}\n")
    sys.stderr.flush()


def warn(*messages: str) -> None:
    """Print warnings."""
    for message in messages:
        _note(f"warning: {message}")


def flag(name: str, *, default: bool) -> bool:
    """Return a config value that is true or false."""
    text = os.environ.get(name, "").strip().lower()
    if text not in ("", "true", "false"):
        fail(f"{name}: expected true or false, got {text!r}")
    return text == "true" if text else default


def allows(check: str) -> bool:
    """Return whether the job lists a named check in `allow`."""
    return check in os.environ.get(ALLOW, "").split(",")


def words(name: str) -> list[str]:
    """Return the words of a config value. Quotes work as in a shell, and nothing is expanded."""
    try:
        return shlex.split(os.environ.get(name, ""))
    except ValueError as error:
        fail(f"{name} cannot be split into words ({str(error).lower()}); quote it as for a shell")


def enter_inputs() -> Path:
    """Make `in/` the working directory, and return it."""
    inputs = Path(os.environ["JOB_DIR"], "in")
    os.chdir(inputs)
    return inputs


def copy_inputs(copy: Path, left_out: Collection[str] = OWN_FILES) -> None:
    """Make a copy of `in/` that can be written. left_out: names at its top. Raises OSError."""
    import shutil

    root = Path(os.environ["JOB_DIR"], "in")
    for folder, folders, files in os.walk(root, followlinks=True):
        if Path(folder) == root:
            folders[:] = set(folders) - set(left_out)
            files = list(set(files) - set(left_out))
        target = copy / Path(folder).relative_to(root)
        target.mkdir()
        for name in files:
            shutil.copyfile(Path(folder, name), target / name)
            if os.access(Path(folder, name), os.X_OK):
                (target / name).chmod(0o755)


def prepare(
    packages: Sequence[str] = (), *, script: Path | None = None, may_build: bool = True, compiles: bool = False
) -> Path:
    """Return the interpreter for the attempt, and put its folder first on the PATH. Changes to `in/`.

    The config INSTALL, PYTHON and REQUIREMENTS apply. The environment stays locked until the attempt ends.

    Args:
        packages: requirements to install if neither REQUIREMENTS nor the script declares any.
        script: a script whose own requirements (PEP 723) are installed if the config has no REQUIREMENTS.
        may_build: False = raise NotBuilt instead of installing packages.
        compiles: compile the installed packages to bytecode, regardless of the attempt's UV_COMPILE_BYTECODE.
    """
    enter_inputs()
    if flag("INSTALL", default=True):
        variables = {**os.environ, "UV_COMPILE_BYTECODE": "1"} if compiles else os.environ
        python = install(variables, packages, script, may_build=may_build)
    else:
        python = _installed_python()
    put_on_path(python)
    return python


def install(
    variables: Mapping[str, str], packages: Sequence[str] = (), script: Path | None = None, *, may_build: bool = True
) -> Path:
    """Return the interpreter of the environment that these variables ask for, as seen from the working directory."""
    settings = with_pip_settings(variables)
    try:
        request = request_of(settings, packages, script)
        warn(*unused(settings, request, script))
        folder = _of_image(request) or _environment(request, settings, may_build=may_build)
        warn(*() if settings.get("PYTHON") else unused_version(request, script, folder))
    except RequestError as error:
        fail(str(error))
    except _BuildError as error:  # after the cache has made room: a full disk would drop this line
        fail(str(error), NOT_INSTALLED)
    except OSError as error:
        fail(f"the environment cannot be made: {error}", NOT_INSTALLED)
    os.environ["VIRTUAL_ENV"] = str(folder)
    return folder / "bin" / "python"


def put_on_path(python: Path) -> None:
    """Put the folder of an interpreter first on the PATH."""
    os.environ["PATH"] = os.pathsep.join((str(python.parent), os.environ.get("PATH", os.defpath)))


def execute(program: Path, *arguments: str) -> NoReturn:
    """Replace this process by a program, or by the command that `prime job exec` runs in its place."""
    if instead := shlex.split(os.environ.pop(COMMAND, "")):
        program = Path("/bin/sh")
        arguments = ("-c", 'exec "$@"', "sh", *instead)
    sys.stdout.flush()
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the program would inherit that
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execv(program, [str(program), *arguments])  # noqa: S606  no shell is wanted
    except OSError as error:
        fail(f"{program} cannot be started: {error.strerror}", NOT_INSTALLED)


def execute_module(python: Path, module: str) -> NoReturn:
    """Replace this process by another of these programs, with that interpreter."""
    execute(python, *module_arguments(module))


def module_arguments(module: str) -> tuple[str, ...]:
    """Return the arguments with which an interpreter runs one of these programs. Files in `in/` shadow no module."""
    start = "import sys; sys.path[:] = [sys.argv.pop(1), *filter(None, sys.path)]; import runpy; "
    start += f"runpy.run_module('{__package__}.{module}', run_name='__main__', alter_sys=True)"
    return "-c", start, str(Path(__file__).parent.parent)


def _installed_python() -> Path:
    """Return the interpreter that the config PYTHON names: a path, a program on the PATH or a version."""
    import shutil

    name = os.environ.get("PYTHON") or "python3"
    found = shutil.which(f"python{name}" if name[0].isdigit() else name)
    if found is None:
        fail(f"PYTHON: {name} is not found; with INSTALL false, it must name an installed Python")
    return Path(found).absolute()


# -- the cache ---------------------------------------------------------------------------------------------------------


def _of_image(request: Request) -> Path | None:
    """Return the folder of an environment if the image has it. Warn if the image has only others."""
    if not (built := os.environ.get(BUILT)):
        return None
    if _is_ready(folder := Path(built, "environments", request.key)):
        return folder
    if request.install:
        warn(f"the image's packages do not match {request.source}, so they are being installed; rebuild the image")
    return None


def _environment(request: Request, settings: dict[str, str], *, may_build: bool) -> Path:
    """Return the folder of an environment, which is built if no attempt has done that."""
    cache = Path(settings.get(CACHE) or _own_cache())
    folder = cache / "environments" / request.key
    folder.parent.mkdir(parents=True, exist_ok=True)
    in_use = _lock(folder.with_suffix(".use"), fcntl.LOCK_SH)
    fcntl.fcntl(in_use, fcntl.F_DUPFD, _LOCK_DESCRIPTOR_MIN)  # the task inherits this copy
    os.close(in_use)
    if not _is_ready(folder):
        if not may_build:
            raise NotBuilt
        with _locked(folder.with_suffix(".build"), fcntl.LOCK_EX, "another attempt is installing the same packages"):
            if not _is_ready(folder):
                try:
                    _build(request, settings, cache, folder)
                except BaseException:
                    _remove(folder)
                    raise
                finally:
                    if limit := settings.get(CACHE_BYTES):
                        _prune(cache, int(limit))
    (folder / READY).touch()
    return folder


def _own_cache() -> str:
    import tempfile

    return tempfile.mkdtemp(prefix="prime-python-")


def _is_ready(folder: Path) -> bool:
    """Return whether an environment is complete, and the interpreter that it links to still exists."""
    return (folder / READY).exists() and (folder / "bin" / "python").exists()


def _lock(path: Path, operation: int) -> int:
    """Lock a file and return its descriptor. Raises BlockingIOError with LOCK_NB."""
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, operation)
        except OSError:
            os.close(descriptor)
            raise
        if os.fstat(descriptor).st_nlink:  # else the previous holder has removed it
            return descriptor
        os.close(descriptor)


@contextlib.contextmanager
def _locked(path: Path, operation: int, reason: str = "") -> Iterator[None]:
    """Hold a lock. reason: why it may take long, for the log."""
    try:
        descriptor = _lock(path, operation | fcntl.LOCK_NB)
    except BlockingIOError:
        if reason:
            _note(f"waiting: {reason}")
        descriptor = _lock(path, operation)
    try:
        yield
    finally:
        os.close(descriptor)


def _build(request: Request, settings: dict[str, str], cache: Path, folder: Path) -> None:
    """Make an environment with uv. It is built in its place, because its scripts contain their path."""
    import shutil
    import subprocess

    uv = shutil.which(settings.get(UV) or "uv")
    if uv is None:
        where = settings.get(UV) or "uv on the PATH"
        fail(
            f'this task cannot run {where}; install uv, or install the packages and set INSTALL: "false"', NOT_INSTALLED
        )
    variables = build_variables(settings, cache, folder, locked="--locked" in request.install)

    def run_uv(*arguments: str, failure: str, advice: str = "") -> None:
        if subprocess.run((uv, *arguments), env=variables, check=False).returncode:
            free = _free_bytes(cache)
            full = f"the disk of {cache} has only {free >> 20} MiB free; make room, or change the setting python-cache"
            raise _BuildError(
                f"{failure}; uv gives the reason above{f', and {full}' if free < _ROOM_BYTES else advice}"
            )

    _remove(folder)
    with _locked(cache / "downloads.use", fcntl.LOCK_SH):
        python = request.python or sys.executable
        create = ("venv", "--quiet", "--no-project", "--python", python, str(folder))
        run_uv(*create, failure=f"no environment with Python {python} can be made")
        if request.install:
            # `uv sync` may make the environment again, so it needs the interpreter outside of it. `uv pip` is told the
            # environment, because a file with settings could name another.
            own = folder / "bin" / "python"
            target = ("--python", str(own.resolve() if request.install[0] == "sync" else own))
            failure = f"the packages of {request.source} cannot be installed"
            advice = '. If they need another Python version, name it in PYTHON, as in `env: {PYTHON: "3.13"}`'
            with _reporting_new_files(), _set_aside(request.leftovers):
                run_uv(*request.install, *target, failure=failure, advice=advice)
    for packages in folder.glob("lib/*/site-packages"):
        (packages / "prime-sources.pth").write_text(_ADD_SOURCES)
    if CACHE in settings:
        _sync(folder)
    (folder / READY).touch()


@contextlib.contextmanager
def _reporting_new_files() -> Iterator[None]:
    """Tell the worker which files a build creates in `in/`, so that it does not blame the task for them."""
    if EDITS_WATCHED not in os.environ:
        yield
        return
    before = set(Path().rglob("*"))
    yield
    if created := set(Path().rglob("*")) - before:
        Path(os.environ["JOB_DIR"], "out", INSTALLED_FILE).write_bytes(b"\0".join(map(os.fsencode, created)))


@contextlib.contextmanager
def _set_aside(paths: Iterable[Path]) -> Iterator[None]:
    """Hide files and folders from a build, and then put them back, because the task may read them."""
    import shutil

    hidden = {}
    for path in paths:
        aside = path.parent.with_name(f".{path.parent.name}.{path.name}.aside")  # all of `build/lib` gets installed
        if os.access(path.parent, os.W_OK) and os.access(aside.parent, os.W_OK):  # otherwise setuptools cannot build
            hidden[path] = path.rename(aside)
    try:
        yield
    finally:
        for path, aside in hidden.items():
            if path.is_dir():
                shutil.rmtree(path)
            path.parent.mkdir(parents=True, exist_ok=True)
            aside.replace(path)


def _sync(folder: Path) -> None:
    """Write the file system of a folder to its disk. Else a power cut could leave `ready` beside empty files."""
    import ctypes

    descriptor = os.open(folder, os.O_RDONLY)
    try:
        if sys.platform != "linux":
            os.sync()
        elif ctypes.CDLL(None, use_errno=True).syncfs(descriptor):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(folder))
    finally:
        os.close(descriptor)


def _remove(folder: Path) -> None:
    """Remove an environment or the downloads. An environment that is half removed is not ready."""
    import shutil

    (folder / READY).unlink(missing_ok=True)
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(folder)


def _prune(cache: Path, limit_bytes: int) -> None:
    """Remove the downloads, then the least recently used environments, until the cache is within its limit.

    Only a build makes the cache grow, so each build ends with this. What an attempt has locked stays. The downloads
    are also removed if the disk is nearly full.
    """
    environments = [lock.with_suffix("") for lock in cache.glob("environments/*.use")]
    downloads = cache / "downloads"
    parts = [downloads, *sorted(environments, key=_last_use)]
    files = {part: _files(part) for part in (*parts, cache / "pythons", cache / BYTECODE_FOLDER)}
    used_bytes = _total(files.values())
    for part in parts:
        needs_room = used_bytes > limit_bytes or (part == downloads and _free_bytes(cache) < _ROOM_BYTES)
        if files[part] and not needs_room:  # an empty part is the lock that a failed build has left
            continue
        try:
            descriptor = _lock(part.with_suffix(".use"), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            continue
        try:
            _remove(part)
            part.with_suffix(".build").unlink(missing_ok=True)
            part.with_suffix(".use").unlink()
            del files[part]
            used_bytes = _total(files.values())
        except OSError as error:
            warn(f"cannot remove {part} from the cache: {error}")
        finally:
            os.close(descriptor)


def _free_bytes(folder: Path) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize


def _total(parts: Iterable[dict[int, int]]) -> int:
    return sum({inode: size for sizes in parts for inode, size in sizes.items()}.values())


def _last_use(folder: Path) -> int:
    try:
        return (folder / READY).stat().st_mtime_ns
    except FileNotFoundError:
        return 0


def _files(folder: Path) -> dict[int, int]:
    """Return the bytes on disk of the files below a folder, by inode: several environments link to the same file."""
    sizes = {}
    for directory, _folders, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # another attempt has removed it
                status = os.lstat(f"{directory}/{name}")
                sizes[status.st_ino] = status.st_blocks * 512
    return sizes
