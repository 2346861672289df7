"""The packages that an attempt asks for: where they are declared, how uv installs them, and the name of the result.

uv reads the files. This module only finds the version of Python in them, and the local files that they refer to.
"""

from __future__ import annotations

import glob
import hashlib
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from .uv_settings import IGNORED, deciding_variables, settings_files

FORMAT: Final = "2"  # of environments. Releases share a cache, so a change of how one is built needs a new number
TASK: Final = "the task"  # the source of packages that no file declares
_BLOCK: Final = r"(?m)^# /// script\n((?:#(?: .*)?\n)*?)# ///$"  # PEP 723
_REQUIRES_PYTHON: Final = r"""(?m)^\s*requires-python\s*=\s*["']([^"'\n]+)"""
_PATH_VALUES: Final = (  # in TOML: a text, or a list of texts
    r"""\b(?:path|directory|editable|registry|find-links|url|members)\s*=\s*(\[[^\]]*\]|"[^"]*"|'[^']*')"""
)
_DYNAMIC: Final = r"""(?m)^\s*dynamic\s*=\s*\[[^\]]*["']dependencies["']"""
_DECLARES: Final = r"(?m)^\s*(\[\s*)?(project|tool\.uv\.workspace)\b"
_AIRFLOW: Final = r"""(?mi)(^|["'])apache[-_]airflow(?![\w-])"""
_NEWEST_PYTHONS: Final = (
    (12, rf"""{_AIRFLOW}(\[[^\]]*\])?("\nversion = "2\.|\s*[=~]=\s*2\.|\S*<3(\.0)*(?![.\d]))"""),
    (13, r"(?mi)^dbt[-_]core\S*?(==1\.(\d|1[01])\b|~=1\.(\d|1[01])\.|<1\.(\d|1[012])\b)"),
    (14, _AIRFLOW),
)
"""The last minor version of Python 3 on which Airflow 2, dbt before 1.12 and Airflow 3 run. uv ignores such limits."""
_VARIABLE: Final = r"\$\{(\w+)\}"
_INPUTS: Final = "/<in>"  # stands for the path of `in/`, which can have spaces
_ARCHIVES: Final = (".whl", ".gz", ".zip")
_PROJECT_FILES: Final = ("pyproject.toml", "uv.lock")
_BUILD_SYSTEM: Final = r"(?ms)^\s*\[\s*build-system\s*\](.*?)(?=^\s*\[|\Z)"
_SETUPTOOLS: Final = r"""["'](setuptools|pbr)(?![-\w])"""  # as the backend, or as a requirement of another one
_PLATFORM_FOLDERS: Final = ("build/lib.*-*", "build/bdist.*-*")  # only setuptools uses names like lib.linux-x86_64
_INSTALL: Final = ("pip", "install", "--no-editable")  # a link to the attempt's folder would not outlast the attempt


class RequestError(Exception):
    """The config names packages in a way that cannot work. The message says what to do."""


class Request(NamedTuple):
    """An environment to be made.

    Attributes:
        key: its name in the cache. Requests with the same key get the same environment.
        python: a version, a range of versions or a path; "" = the interpreter of this program.
        install: the arguments of uv that install its packages; () = it has none.
        source: where the packages are declared, for messages.
        leftovers: the files and folders that earlier builds have copied from its local packages.
    """

    key: str
    python: str
    install: tuple[str, ...]
    source: str
    leftovers: tuple[Path, ...] = ()


class _Declared(NamedTuple):
    """Packages as a job declares them. `text` is all of the declaration, and its paths start at `folder`."""

    source: str
    install: tuple[str, ...] = ()
    text: str = ""
    folder: Path = Path()
    is_toml: bool = False


def request_of(settings: Mapping[str, str], packages: Sequence[str], script: Path | None) -> Request:
    """Return the environment for an attempt with these variables. See `environment.prepare`.

    Raises RequestError, OSError.
    """
    if named := settings.get("REQUIREMENTS"):
        declared = _of_file(Path(named))
    elif script is not None and _block(script):
        declared = _of_script(script)
    else:
        declared = _Declared(TASK, (*_INSTALL, *packages) if packages else (), "\n".join(packages))
    required = re.search(_REQUIRES_PYTHON, declared.text)
    if required is None and script is not None:
        required = re.search(_REQUIRES_PYTHON, _block(script))
    python = settings.get("PYTHON") or _python_for(declared, required[1] if required else "")
    chosen = deciding_variables(settings)
    inputs = _Inputs(settings)
    inputs.add_declaration(declared.text, declared.folder, is_toml=declared.is_toml)
    inputs.add(_existing((word for value in chosen.values() for word in re.split("[ ,]", value)), Path()))
    inputs.add_settings(declared.folder)
    inputs.add(_existing(map(str, _whole_folders(declared)), Path()))
    parts = (FORMAT, sys.executable, sys.version, python, declared.install[:1], declared.text, chosen, inputs.parts)
    key = hashlib.sha256(ascii(parts).encode()).hexdigest()[:24]
    return Request(key, python, declared.install, declared.source, tuple(inputs.leftovers))


def _python_for(declared: _Declared, required: str) -> str:
    """Return the range of Pythons for some packages, or "" if this one will do. required: their `requires-python`."""
    newest = next((minor for minor, pattern in _NEWEST_PYTHONS if re.search(pattern, declared.text)), None)
    if newest is None or sys.version_info[:2] <= (3, newest):
        return required
    return f"{required or '>=3.10'},<3.{newest + 1}"


def unused(settings: Mapping[str, str], request: Request, script: Path | None) -> Iterator[str]:
    """Yield a warning for each declaration or setting that the job has, and that a request does not follow."""
    folder = _folder_of(request, script)
    if settings.get("PACKAGES", "").strip() and request.source != TASK:
        yield f"PACKAGES is ignored, because {request.source} declares the packages"
    runs_code = script is not None or settings.get("FILE", "").startswith("-m")
    if runs_code and not request.install:
        files = (place / name for place in (folder, Path()) for name in ("requirements.txt", "pyproject.toml"))
        if file := next(filter(Path.is_file, files), None):
            yield f"no packages are installed; set REQUIREMENTS to {file} to install its packages"
    if request.source.endswith("pyproject.toml") and not re.search(_DECLARES, _text(Path(request.source))):
        yield (
            f"no packages are installed, because {request.source} has no [project] table; "
            "export them to a requirements file, as `poetry export` does with poetry-plugin-export, "
            "and set REQUIREMENTS to that file"
        )
    yield from (f"{name} is ignored; {remedy}" for name, remedy in IGNORED.items() if settings.get(name))


def unused_version(request: Request, script: Path | None, environment: Path) -> Iterator[str]:
    """Yield a warning if a file `.python-version` names another version than an environment has."""
    files = (place / ".python-version" for place in (_folder_of(request, script), Path()))
    file = next(filter(Path.is_file, files), None)
    version = re.search(r"(?m)^[^#\n]*?(\d\.\d+)", _text(file)) if file else None
    if version and not any(environment.glob(f"lib/*{version[1]}*")):
        yield f'{file} is ignored; to run with Python {version[1]}, set PYTHON: "{version[1]}"'


def _folder_of(request: Request, script: Path | None) -> Path:
    """Return the folder of the file that declares the packages, else that of the script."""
    return Path(request.source if request.source != TASK else script or "").parent


def _of_file(path: Path) -> _Declared:
    """Return the packages of the file that REQUIREMENTS names. Its name shows its format."""
    if not path.is_file():
        raise RequestError(f"REQUIREMENTS: there is no file {path}; name it in the job's `files`, or correct the path")
    if path.name in _PROJECT_FILES:
        project, lock = (path.with_name(name) for name in _PROJECT_FILES)
        if not project.is_file():
            raise RequestError(f"REQUIREMENTS: {path} needs {project} beside it; name both in the job's `files`")
        install = ("sync", "--project", str(path.parent), "--no-default-groups", "--no-install-project")
        return _synced(install, project, _text(project), lock)
    if path.name.endswith((".py", ".py.lock")):
        script = path.with_name(path.name.removesuffix(".lock"))
        if not script.is_file() or not _block(script):
            raise RequestError(f"REQUIREMENTS: {script} must be a script with a block `# /// script`")
        return _of_script(script)
    install = (*_INSTALL, "--requirements", str(path))
    return _Declared(str(path), install, _text(path), path.parent, is_toml=path.suffix == ".toml")


def _of_script(script: Path) -> _Declared:
    """Return the packages in the block of a script, with the versions of `SCRIPT.lock` if that exists."""
    return _synced(("sync", "--script", str(script), "--active"), script, _block(script), Path(f"{script}.lock"))


def _synced(install: tuple[str, ...], file: Path, text: str, lock: Path) -> _Declared:
    """Return packages for `uv sync`. A lock file that does not match its declaration is an error of uv."""
    if lock.is_file():
        install = (*install, "--locked")
        text = f"{text}\n{_text(lock)}"
    return _Declared(str(file), (*install, "--no-editable"), text, file.parent, is_toml=True)


def _text(path: Path) -> str:
    """Return the text of a file that declares packages. Raises RequestError."""
    data = path.read_bytes()
    if b"\0" not in data:
        with suppress(UnicodeDecodeError):
            return data.decode("utf-8-sig").replace("\r\n", "\n")
    raise RequestError(f"{path} is not UTF-8; save the file as UTF-8")


def _block(script: Path) -> str:
    """Return the TOML in the block `# /// script` of a script; "" if it has none. Raises RequestError."""
    if b"# /// script" not in script.read_bytes():  # Python allows other encodings
        return ""
    text = _text(script)
    found = re.search(_BLOCK, text)
    if found is None and re.search(r"(?m)^# /// script$", text):
        raise RequestError(f"{script}: the block `# /// script` has no end; begin each line with `# `, and add `# ///`")
    return "".join(f"{line[2:]}\n" for line in found[1].splitlines()) if found else ""


class _Inputs:
    """The local files and the variables that uv reads for a request. `parts` changes when one of them does."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings = settings
        self._seen: set[Path] = set()
        self.parts: list[object] = []
        self.leftovers: list[Path] = []

    def add_declaration(self, text: str, folder: Path, *, is_toml: bool) -> None:
        """Add what the text of a declaration refers to. Its paths start at a folder."""
        values = {name: self._settings.get(name, "") for name in re.findall(_VARIABLE, text)}
        self.parts.append(values)
        root = {"PROJECT_ROOT": str(Path.cwd() / folder if is_toml else Path.cwd())}  # uv's default
        text = re.sub(_VARIABLE, lambda found: values[found[1]] or root.get(found[1], ""), text)
        self.add(_paths(text, folder, is_toml=is_toml))

    def add_settings(self, folder: Path) -> None:
        """Add the files with settings of uv that apply to a declaration in a folder."""
        for file in _existing(filter(os.path.exists, settings_files(self._settings, folder)), Path()):
            text = _text(file)
            self.parts.append(text)
            if file.name == "uv.toml" or "tool.uv" in text:
                self.add_declaration(text, file.parent, is_toml=True)

    def add(self, paths: Iterable[Path]) -> None:
        """Add files and folders, and what the declarations among them refer to."""
        for path in paths:
            if path in self._seen:
                continue
            self._seen.add(path)
            files = [path] if path.is_file() else sorted(file for file in path.rglob("*") if _is_source(file))
            leftovers = _build_leftovers(path, files)
            self.leftovers += leftovers
            files = [file for file in files if not any(map(file.is_relative_to, leftovers))]
            self.parts += [(str(file), hashlib.sha256(file.read_bytes()).hexdigest()) for file in files]
            declaration = path / "pyproject.toml" if path.is_dir() else path
            if declaration.is_file() and declaration.suffix not in _ARCHIVES:
                may_be_binary = declaration.suffix not in (".txt", ".in", ".toml")  # such as a .tgz
                text = declaration.read_text("utf-8-sig", "replace") if may_be_binary else _text(declaration)
                self.add_declaration(text, declaration.parent, is_toml=declaration.suffix == ".toml")


def _build_leftovers(package: Path, files: Sequence[Path]) -> list[Path]:
    """Return setuptools' copies among a package's files. It would prefer them to sources that look older.

    Other tools write to `build/lib` too, and the build may need their output. That folder therefore has leftovers only
    if it repeats a module of the sources, and even then only its modules and packages count.
    """
    if not _uses_setuptools(package):
        return []
    leftovers = [folder for pattern in _PLATFORM_FOLDERS for folder in package.glob(pattern)]
    lib = package / "build" / "lib"
    built = [file for file in files if file.is_relative_to(lib)]
    sources = [file for file in files if not file.is_relative_to(lib.parent)]
    if _module_names(built) & _module_names(sources):
        source_folders = {file.parent.name for file in sources}
        for file in built:
            top = file.relative_to(lib).parts[0]
            if file.suffix == ".py" or top in source_folders:
                leftovers.append(lib / top)
    return sorted(set(leftovers))


def _uses_setuptools(package: Path) -> bool:
    """Return whether a folder is a package that setuptools builds, as it does if no backend is named."""
    project = package / "pyproject.toml"
    if not project.is_file():
        return (package / "setup.py").is_file()
    build_system = re.search(_BUILD_SYSTEM, _text(project))
    if build_system is None or "build-backend" not in build_system[1]:
        return True
    return re.search(_SETUPTOOLS, build_system[1]) is not None


def _module_names(files: Iterable[Path]) -> set[str]:
    """Return the last part of each module's name, which stays the same whatever the layout of the sources."""
    return {file.parent.name if file.stem == "__init__" else file.stem for file in files if file.suffix == ".py"}


def _paths(text: str, folder: Path, *, is_toml: bool) -> Iterator[Path]:
    """Yield the files and folders that a declaration may refer to, such as `-r base.txt` or `./wheels/a.whl`."""
    text = re.sub(r"(?m)(^|\s)#.*", "", text).replace(str(Path.cwd()), _INPUTS)
    if is_toml:
        named = re.findall(r"""["']([^"']*)["']""", " ".join(re.findall(_PATH_VALUES, text)))
        named += re.findall(r"""@\s*([^\s"';]+)""", text)  # name @ file:./folder
        return _existing((word for word in named if word != "."), folder)  # see `_whole_folders`
    words = re.findall(r"""[^\s"'=@;,\[\]{}]+""", re.sub(r"(?m)^(\s*-[rcefb])(?=\S)", r"\1 ", text))
    named = [
        word
        for before, word in zip(("", *words), words, strict=False)
        if before.startswith("-") or "/" in word or word.endswith((".", *_ARCHIVES))
    ]
    return _existing(named, folder, Path())


def _whole_folders(declared: _Declared) -> Iterator[Path]:
    """Yield the folders around a declaration of which any file can change the environment."""
    if declared.source.endswith("setup.cfg") or re.search(_DYNAMIC, declared.text):  # a build finds the packages
        yield declared.folder
    if "--no-install-project" in declared.install:  # the member of a workspace can depend on its root
        projects = (above / "pyproject.toml" for above in declared.folder.parents)
        yield from (file.parent for file in projects if file.is_file() and "tool.uv.workspace" in _text(file))
    elif declared.is_toml and re.search(r"""=\s*["']\.["']""", declared.text):  # path = "."
        yield declared.folder


def _existing(words: Iterable[str], *folders: Path) -> Iterator[Path]:
    """Yield what these words name, if they are paths or patterns that start at one of the folders.

    A path below `in/` is relative. Outside of it, folders and archives are like an index, and are left out.
    """
    for word in dict.fromkeys(words):
        inputs = Path.cwd()
        name = re.sub("^file:(/*(?=/))?", "", word).replace(_INPUTS, str(inputs))
        if name and "://" not in name:
            for folder in folders:
                is_pattern = "*" in name and re.fullmatch(r"[\w.*][\w.*/-]*", name)
                matches = sorted(glob.glob(name, root_dir=folder)) if is_pattern else [name]  # noqa: PTH207
                for path in (Path(os.path.normpath(inputs / folder / match)) for match in matches):
                    if path.is_relative_to(inputs) and os.path.exists(path):  # noqa: PTH110  never raises
                        yield path.relative_to(inputs)
                    elif _is_readable_text(path):
                        yield path


def _is_readable_text(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.R_OK) and path.suffix not in _ARCHIVES  # noqa: PTH113


def _is_source(file: Path) -> bool:
    """Return whether a file is the job's own. The hidden ones at the top of `in/` differ in every attempt."""
    return file.is_file() and not file.parts[0].startswith(".")
