"""The fork server of functions and of `sql`. It imports libraries and these programs, and has no file of a job.

A copy runs the same start as a cold task. Where that would execute an interpreter, the copy continues in its own
process, unless a new interpreter could give another result (docs/design/tasks.md).
"""

from __future__ import annotations

import gc
import io
import json
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from typing import Final, NoReturn, Protocol, cast

from prime._contract import FORK_SERVER, LIBRARIES, PLUGIN_FOLDER

from . import environment, fork_server, packages

_SINCE: Final = {"duckdb": 2}  # before that version its import can open a database, with a random generator
_REHEARSALS: Final = 10  # Python rewrites the code of a function at its eighth call, which would copy its page
_PREPENDS_TO_PATH: Final = re.compile(rb"path(\.insert\(|(?<=sys\.path) *(\[[^\]\n]*\] *)?=[^=])")


class Start(Protocol):
    """The module that starts a task. TASK: the module that its command runs."""

    TASK: str

    def command(self, *, for_server: bool = False) -> tuple[Path, Sequence[str]]:
        """Set the folder and the variables of the task, and return its interpreter with the arguments."""

    def warm_up(self) -> Iterable[str]:
        """Prepare a server as the interpreter of a task is, and return the modules that its tasks import."""


def become_server(name: str) -> NoReturn:
    """Replace this process by a fork server, which starts as a task does. name: of a `Start` among these programs."""
    plain = dict(os.environ)
    try:
        python, _ = cast(Start, sys.modules["__main__"]).command(for_server=True)
    except environment.NotBuilt:
        fork_server.end("the packages are not installed yet", fork_server.AGAIN)
    _remove_the_job()
    before = {key: plain.get(key) for key, _value in os.environ.items() ^ plain.items()}
    os.environ[FORK_SERVER] = json.dumps([name, json.loads(plain[FORK_SERVER]), before, [sys.executable, sys.version]])
    code = f"import sys; sys.path[:] = [sys.argv.pop(), *filter(None, sys.path)]; import {__name__} as it; it.main()"
    environment.execute(python, "-c", code, str(Path(__file__).parents[1]))


def _remove_the_job() -> None:
    """Remove the files of the first attempt's job, which were only needed to find its packages."""
    here = Path.cwd()
    inputs = environment.enter_inputs()
    for path in {*inputs.iterdir(), *inputs.parent.iterdir()} - {inputs}:
        if path.is_symlink() or not path.is_dir():
            path.unlink()
        elif path.name != PLUGIN_FOLDER:
            shutil.rmtree(path)
    here.mkdir(parents=True, exist_ok=True)
    os.chdir(here)


def _compile_patterns() -> None:
    """Find the packages of a sample. Else each copy would compile the patterns for that."""
    (sample := Path("sample.py")).write_text('# /// script\n# dependencies = ["sample"]\n# ///\n')
    for script in (sample, None) * _REHEARSALS:
        packages.request_of({"UV_INDEX": "sample"}, ["sample"], script)
    sample.unlink()


def _is_too_old(module: str) -> bool:
    if (library := module.partition(".")[0]) not in _SINCE:
        return False
    from importlib.metadata import version

    return int(version(library).partition(".")[0]) < _SINCE[library]


def _file_that_prepends_to_path() -> str:
    """Return a Python file of the job with a statement such as `sys.path.insert(0, "vendor")`; "" = there is none.

    A new interpreter would then find `vendor/resource.py`, but a server has already imported Python's `resource`.
    """
    for folder, folders, names in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith(".")]
        for name in names:
            if not name.endswith(".py"):
                continue
            file = Path(folder, name)
            if _PREPENDS_TO_PATH.search(file.read_bytes()):
                return str(file)
    return ""


def _rehearse() -> None:
    """Pass a sample frame as a value. Else each copy would load and set up what pandas and Arrow need for that."""
    pandas = sys.modules.get("pandas")
    values = sys.modules.get("prime._values")
    if pandas is None or values is None:
        return
    with suppress(Exception):  # as with a pyarrow that is too old. A task that passes a frame reports the same error
        for _ in range(_REHEARSALS):
            sent = pandas.DataFrame({"text": ["a", "b"], "number": [1, 2]})
            frame = values.load(io.BytesIO(b"".join(values.pack(sent))))
            frame.assign(number=frame["number"] + 1)  # most functions read and set a column


@contextmanager
def _as_interpreter(path: str, version: str) -> Iterator[None]:
    """Pass for the interpreter that starts tasks, which decides the name and the Python of their environments."""
    own, (sys.executable, sys.version) = (sys.executable, sys.version), (path, version)
    try:
        yield
    finally:
        sys.executable, sys.version = own


class _Server:
    """This process, after its import. During that, it is a finder that notes which modules are looked for."""

    def __init__(self, start: Start, libraries: Iterable[str]) -> None:
        self._start = start
        self._sought = {"sitecustomize", "usercustomize"}
        self.imported = fork_server.Import(lambda: self._load(libraries))
        self._own = [name for name in sys.modules if name.partition(".")[0] == __package__]
        self._sought |= {name.partition(".")[0] for name in sys.modules.keys() - self._own}

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> None:
        self._sought.add(name)

    def _load(self, libraries: Iterable[str]) -> None:
        sys.meta_path.insert(0, self)
        for name in (*self._start.warm_up(), *(one for one in libraries if one.partition(".")[0] in LIBRARIES)):
            if not _is_too_old(name):
                import_module(name)
        spec = find_spec(self._start.TASK)
        assert spec is not None
        assert isinstance(spec.loader, SourceFileLoader)
        self._task = module_from_spec(spec)
        self._code = spec.loader.get_code(spec.name)
        self._run(spec.name)  # for its imports
        _rehearse()
        sys.meta_path.remove(self)

    def _run(self, name: str) -> None:
        assert self._code is not None
        self._task.__name__ = name
        sys.modules[name] = self._task
        exec(self._code, vars(self._task))  # noqa: S102  as `python -m` does

    def why_cold(self) -> str:
        """In a copy, return why a new interpreter with the same packages could give another result; "" = it cannot."""
        if variable := self.imported.outdated_by(os.environ):
            return f"an import reads {variable}, which is different for this task"
        own_folders = [folder for folder in dict.fromkeys(sys.path) if self.imported.is_of_the_job(folder)]
        for folder in own_folders:
            with suppress(OSError):
                files = os.listdir(folder)  # noqa: PTH208  names, not paths
                names = {file.partition(".")[0] if file.endswith((".py", ".pyc", ".so")) else file for file in files}
                if hiding := names & self._sought:
                    return f"the job has its own module {min(hiding)}"
        if own_folders and (file := _file_that_prepends_to_path()):
            return f"{file} puts a folder at the front of sys.path"
        return ""

    def run_task(self, arguments: Sequence[str]) -> NoReturn:
        """In a copy, do what a new interpreter would do with these arguments."""
        os.environ.update(self.imported.moved(self.imported.changed))
        self.imported.seed()
        is_function = arguments[0] == "-m"
        own_modules = self._own if is_function else ()
        for name in (self._start.TASK, *own_modules):  # a project can have `programs` too
            del sys.modules[name]
        sys.argv[:] = str(self._task.__file__), *(arguments[2:] if is_function else ())
        gc.enable()
        self.imported.run_as_program(lambda: self._run("__main__"))


def main() -> None:
    """Import and serve. `become_server` has set the variables of a task, and passes their old values."""
    gc.disable()
    name, libraries, before, starter = json.loads(os.environ.pop(FORK_SERVER))
    plain = {key: value for key, value in {**os.environ, **before}.items() if value is not None}
    start = cast(Start, import_module(f"{__package__}.{name}"))
    server = _Server(start, libraries)
    _compile_patterns()
    own = server.imported.serve()
    fork_server.set_variables({**server.imported.moved(plain), **own})
    with _as_interpreter(*starter):
        python, arguments = start.command()
    is_outdated = os.path.normpath(python) != os.path.normpath(sys.executable)
    why = "its fork server has other packages" if is_outdated else server.why_cold()
    server.imported.report(why, is_outdated=is_outdated)
    if why:
        environment.execute(python, *arguments)
    server.run_task(arguments)
