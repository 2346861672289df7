"""The plugin's side of a fork server (docs/design/warm-starts.md). It knows nothing of Airflow."""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib.util
import io
import json
import os
import random
import resource
import select
import socket
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final, NoReturn

VARIABLE: Final = "PRIME_FORK_SERVER"  # this and the exit code are also in `executors/local/fork_servers.py`
AGAIN: Final = 75  # the exit code of a server that the next attempt may start again
_REQUESTS_FD: Final = 3
_FILE: Final = io.IOBase.__mro__[1]  # the real base class. A check against the abstract one would fill its caches
_libc: Final = ctypes.CDLL(None)


def end(why: str, code: int = 1) -> NoReturn:
    """End the server. Its attempts start cold, and their logs get the reason."""
    os.write(2, f"\n{why}\n".encode(errors="replace"))
    os._exit(code)


class Import:
    """What a server has imported. It ends the server if a copy would differ from a new process.

    Args:
        load: does the import.

    Attributes:
        given: the variables before the import.
        changed: the variables that the import has set.
    """

    def __init__(self, load: Callable[[], object]) -> None:
        self.given, self._folder, files = dict(os.environ), os.environ["JOB_DIR"], _open_files()
        with _variables_read() as self._read:
            load()
        self._read.add("PYTHONPATH")  # the interpreter has read it
        if importlib.util.find_spec("setproctitle"):  # it looks for the first variable, which a copy replaces
            importlib.import_module("setproctitle").getproctitle()
        _check(files)
        self.changed = dict(os.environ.items() - self.given.items())
        self._paths = [
            (space, name)
            for space in _namespaces().values()
            for name, value in space.items()
            if (type(value) is str or (name == "__path__" and type(value) is list)) and self._folder in str(value)
        ]
        self._generators = [one for one in gc.get_objects() if random.Random in type(one).__mro__]
        self._installed = {path: _change_ns(path) for path in _installed_paths(self._folder)}
        self._own_folder = self._folder

    def serve(self) -> dict[str, str]:
        """Make copies until the supervisor closes the socket. Only a copy returns, with its attempt's own variables."""
        sys.stdout.flush()
        sys.stderr.flush()
        gc.freeze()  # else the collector of each copy would copy every page that it looks at
        own = _become_copy(*self._fork_for_a_request())
        self._own_folder = own["JOB_DIR"]
        for space, name in self._paths:
            value = space[name]
            space[name] = self._moved(value) if isinstance(value, str) else [*map(self._moved, value)]
        sys.path[:] = map(self._moved, sys.path)
        return own

    def _fork_for_a_request(self) -> tuple[int, int]:
        """Return in a child, with the mark of an attempt and the socket to its thread in the supervisor."""
        with socket.socket(fileno=_REQUESTS_FD) as requests:
            while True:
                requests.recv(1, socket.MSG_PEEK)
                if changed := [path for path, then_ns in self._installed.items() if _change_ns(path) != then_ns]:
                    end(f"{changed[0]} has changed since the start of the fork server", AGAIN)
                mark, lines, _, _ = socket.recv_fds(requests, 32, 1)
                if not mark:
                    os._exit(0)
                if not select.select(lines, [], [], 0)[0]:  # else the attempt has ended
                    if (pid := os.fork()) == 0:
                        return int(mark), lines[0]
                    os.waitpid(pid, 0)
                os.close(lines[0])

    def _moved(self, text: str) -> str:
        return text.replace(self._folder, self._own_folder)

    def moved(self, variables: Mapping[str, str]) -> dict[str, str]:
        """In a copy, return variables of the server with the attempt's directory in place of the server's."""
        return {name: self._moved(value) for name, value in variables.items()}

    def outdated_by(self, variables: Mapping[str, str]) -> str:
        """In a copy, return a variable that the import has read and that is different in these; "" = none."""
        given = self.moved(self.given)
        return min((name for name in self._read if given.get(name) != variables.get(name)), default="")

    def seed(self) -> None:
        """Give new seeds to the generators that the import has made. Python does that only for `random` itself."""
        for generator in self._generators:
            generator.seed()
        if (numpy := sys.modules.get("numpy.random")) is not None:
            numpy.seed()


@contextmanager
def _variables_read() -> Iterator[set[str]]:
    """Yield the names of the variables that Python code looks up meanwhile, also of those that are not set."""
    names: set[str] = set()
    kind: Any = type(os.environ)
    real = kind.__getitem__

    def look_up(variables: object, name: str | bytes) -> object:
        names.add(os.fsdecode(name))
        return real(variables, name)

    kind.__getitem__ = look_up
    try:
        yield names
    finally:
        kind.__getitem__ = real


def _open_files() -> set[str]:
    with os.scandir("/proc/self/fd") as descriptors:
        return {os.path.realpath(one.path) for one in descriptors if not one.is_dir()}


def _namespaces() -> dict[str, dict[str, Any]]:
    """Return the globals of the loaded modules, by name. `vars` would make a lazy module load itself."""
    found = {}
    for name, module in list(sys.modules.items()):
        with suppress(AttributeError):  # any object can be registered as a module
            found[name] = object.__getattribute__(module, "__dict__")
    return found


def _of_the_job(folder: str) -> dict[str, dict[str, Any]]:
    """Return the globals of the loaded modules that are files of the job, by name."""
    files = ((name, space, str(space.get("__file__"))) for name, space in _namespaces().items())
    return {name: space for name, space, file in files if file.startswith(folder) and "/.prime-plugin/" not in file}


def _check(files_before: set[str]) -> None:
    if modules := _of_the_job(os.environ["JOB_DIR"]):
        end(f"the import runs the project's module {min(modules)}")
    if (pid := os.fork()) == 0:  # OpenBLAS ends its threads at a fork
        os._exit(0)
    os.waitpid(pid, 0)
    if len(os.listdir("/proc/self/task")) > 1:  # noqa: PTH208  only their number
        end("the import leaves a thread")
    if files := _open_files() - files_before:
        end(f"the import leaves {min(files)} open")


def _installed_paths(folder: str) -> Iterable[str]:
    """Return paths of which one changes if a package is installed or removed, or another loaded module is edited."""
    files = (str(space["__file__"]) for space in _namespaces().values() if space.get("__file__"))
    loose = (file for file in files if not file.startswith((f"{sys.prefix}/", f"{sys.base_prefix}/")))
    return [path for path in (*sys.path, *loose) if not path.startswith(folder)]


def _change_ns(path: str) -> int | None:
    try:
        return os.stat(path).st_mtime_ns  # noqa: PTH116  for each copy
    except OSError:
        return None


def _become_copy(mark: int, line_fd: int) -> dict[str, str]:
    """Become a child of the supervisor, wait until it lets this process begin, and return the variables it sends."""
    # The mark comes first: an orphan without one would count as part of every attempt.
    resource.setrlimit(resource.RLIMIT_RTTIME, (mark, resource.getrlimit(resource.RLIMIT_RTTIME)[1]))
    between = os.getpid()
    if os.fork():
        os._exit(0)
    os.setsid()
    while os.getppid() == between:
        time.sleep(0.001)
    try:
        with socket.socket(fileno=line_fd) as line, line.makefile("rb") as stream:
            line.send(b"%d" % os.getpid())
            for target, fd in enumerate(socket.recv_fds(line, 1, 2)[1], 1):
                os.dup2(fd, target)
                os.close(fd)
            return dict(json.loads(stream.readline()))
    except (OSError, ValueError):  # the attempt has ended or starts cold, or the supervisor is dead
        os._exit(1)


def set_variables(variables: Mapping[str, str]) -> None:
    """Replace the environment of this process."""
    for name in os.environ.keys() - variables.keys():
        del os.environ[name]
    os.environ.update(variables.items() - os.environ.items())


def run_and_exit(main: Callable[[], object], *, tidy: bool) -> NoReturn:
    """Run a function as a program. Python's own exit would copy every shared page just to free it.

    tidy: do what the job's code can expect of an exit.
    """
    code, folder = 1, os.environ["JOB_DIR"]
    try:
        code = _exit_code(main)
        if tidy:
            _tidy(folder)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)


def _exit_code(main: Callable[[], object]) -> int:
    try:
        result = main()
    except SystemExit as stop:
        result = stop.code
    except BaseException as error:
        sys.excepthook(type(error), error, error.__traceback__)
        return 1
    if result is None or isinstance(result, int):
        return (result or 0) & 0xFF
    sys.stderr.write(f"{result}\n")
    return 1


def _tidy(folder: str) -> None:
    """Wait for threads, call the functions of `atexit`, release the globals of the job's modules, and flush files."""
    vars(threading)["_shutdown"]()
    atexit._run_exitfuncs()  # noqa: SLF001  there is no public way
    threading.excepthook = lambda _: None  # daemon threads lose their globals now
    for space in reversed(_of_the_job(folder).values()):
        while space:
            space.popitem()  # the last first, so that a finalizer still finds what the module has imported
    gc.collect()
    files: list[Any] = [one for one in gc.get_objects() if issubclass(type(one), _FILE)]
    for file in files:
        with suppress(OSError, ValueError, AttributeError):  # it is closed, or has no descriptor
            if stat.S_ISREG(os.fstat(file.fileno()).st_mode):  # a pipe could block for ever
                file.flush()
    _libc.fflush(None)
