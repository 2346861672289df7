"""The packages that an attempt asks for: where they are declared, how uv installs them, and the name of the result.

uv reads the files. This module only finds the version of Python in them, and the local files that they refer to.
"""

from __future__ import annotations

import hashlib
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

FORMAT: Final = "1"  # of environments. Releases share a cache, so a change of how one is built needs a new number
TASK: Final = "the task"  # the source of packages that no file declares
_SETTINGS: Final = (
    "UV_CONSTRAINT",
    "UV_DEFAULT_INDEX",
    "UV_EXCLUDE_NEWER",
    "UV_EXTRA_INDEX_URL",
    "UV_FIND_LINKS",
    "UV_INDEX",
    "UV_INDEX_STRATEGY",
    "UV_INDEX_URL",
    "UV_OVERRIDE",
    "UV_PRERELEASE",
    "UV_RESOLUTION",
    "UV_TORCH_BACKEND",
)
"""The variables that decide which packages uv chooses."""
_BLOCK: Final = r"(?m)^# /// script\n((?:#(?: .*)?\n)*?)# ///$"  # PEP 723
_REQUIRES_PYTHON: Final = r"""(?m)^\s*requires-python\s*=\s*["']([^"'\n]+)"""
_PATH_OPTIONS: Final = ("-r", "-c", "-e", "-f", "--requirement", "--constraint", "--editable", "--find-links")
_PATH_KEYS: Final = ("path", "directory", "editable", "registry", "find-links", "url")  # in TOML
_PROJECT_FILES: Final = ("pyproject.toml", "uv.lock")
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
    """

    key: str
    python: str
    install: tuple[str, ...]
    source: str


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
    python = settings.get("PYTHON") or (required[1] if required else "")
    chosen = [f"{name}={settings[name]}" for name in _SETTINGS if settings.get(name)]
    variables = [settings.get(name, "") for name in re.findall(r"\$\{(\w+)\}", declared.text)]
    local: dict[Path, str] = {}
    _add_local(local, _paths(declared.text, declared.folder, is_toml=declared.is_toml))
    _add_local(
        local, _existing((word for name in _SETTINGS for word in re.split("[ ,]", settings.get(name, ""))), Path())
    )
    kind = declared.install[:1]
    parts = (FORMAT, sys.executable, sys.version, python, kind, declared.text, chosen, variables, list(local.values()))
    return Request(hashlib.sha256(ascii(parts).encode()).hexdigest()[:24], python, declared.install, declared.source)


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
        install, text = (*install, "--locked"), f"{text}\n{_text(lock)}"
    return _Declared(str(file), (*install, "--no-editable"), text, file.parent, is_toml=True)


def _text(path: Path) -> str:
    """Return the text of a file. `pip freeze >` in PowerShell writes UTF-16, which uv reads too."""
    data = path.read_bytes()
    encoding = "utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
    return data.decode(encoding, errors="backslashreplace").replace("\r\n", "\n")


def _block(script: Path) -> str:
    """Return the TOML in the block `# /// script` of a script; "" if it has none. Raises RequestError."""
    text = _text(script)
    found = re.search(_BLOCK, text)
    if found is None and re.search(r"(?m)^# /// script$", text):
        raise RequestError(f"{script}: the block `# /// script` has no end; begin each line with `# `, and add `# ///`")
    return "".join(f"{line[2:]}\n" for line in found[1].splitlines()) if found else ""


def _paths(text: str, folder: Path, *, is_toml: bool) -> Iterator[Path]:
    """Yield the files and folders that a declaration may refer to, such as `-r base.txt` or `./wheels/a.whl`."""
    text = re.sub(r"(?m)(^|\s)#.*", "", text)
    words = re.findall(r"""[^\s"'=@;,\[\]{}]+""", re.sub(r"(?m)^(\s*-[rcef])(?=\S)", r"\1 ", text))
    named = [
        word
        for before, word in zip(("", *words), words, strict=False)
        if before in (_PATH_KEYS if is_toml else _PATH_OPTIONS) or "/" in word or word.endswith((".", ".whl", ".gz"))
    ]
    if is_toml:  # "." is the project itself, which is not installed
        return _existing((word for word in named if word != "."), folder)
    return _existing(named, folder, Path())


def _existing(words: Iterable[str], *folders: Path) -> Iterator[Path]:
    """Yield what these words name below `in/`, if they are paths that start at one of the folders."""
    inputs = Path.cwd()
    for word in dict.fromkeys(words):
        for folder in folders if word and "://" not in word else ():
            path = Path(os.path.normpath(inputs / folder / word.removeprefix("file:")))
            if path.is_relative_to(inputs) and os.path.exists(path):  # noqa: PTH110  never raises
                yield path.relative_to(inputs)


def _add_local(local: dict[Path, str], paths: Iterable[Path]) -> None:
    """Add the hashes of these files and folders, and of those that requirements files among them refer to."""
    for path in paths:
        if path in local:
            continue
        files = [path] if path.is_file() else sorted(file for file in path.rglob("*") if _is_source(file))
        hashes = [(str(file), hashlib.sha256(file.read_bytes()).hexdigest()) for file in files]
        local[path] = ascii(hashes)
        if path.is_file() and path.suffix not in (".whl", ".gz", ".zip"):
            _add_local(local, _paths(_text(path), path.parent, is_toml=False))


def _is_source(file: Path) -> bool:
    """Return whether a file is the job's own. The hidden ones at the top of `in/` differ in every attempt."""
    return file.is_file() and not file.parts[0].startswith(".")
