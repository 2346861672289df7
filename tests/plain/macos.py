"""A terminal of a Mac: the real one there, and on Linux one whose Python and tools behave like those of macOS."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
from pathlib import Path
from typing import Final

from tests.e2e.agents import EQUAL_TASKS
from tests.plugins.real_packages import CACHE

# The shell commands by which each tool refuses what only its GNU version accepts.
BSD_TOOLS: Final = {
    "sed": 'for word; do case $word in -i | --*) echo "sed: $word is GNU\'s" >&2; exit 1; esac; done',
    "paste": 'for last; do :; done; [ "$last" = - ] || [ -e "$last" ] || { echo "paste: no file" >&2; exit 1; }',
    **dict.fromkeys(("flock", "nproc", "setsid", "sha256sum", "timeout"), 'echo "macOS lacks $0" >&2; exit 127'),
}


def variables_of_mac(folder: Path) -> dict[str, str]:
    """Return the environment of a terminal that finds `prime` and `python`. folder: an empty one for its files."""
    (folder / "private").mkdir()
    (folder / "var").symlink_to("private")
    (temporary := folder / "var" / ("long" * 20)).mkdir()
    if sys.platform == "darwin":
        path, cache = str(Path(sys.executable).parent), CACHE
    else:  # environments of this Python must not outlast it
        path, cache = (
            f"{_venv(folder / 'venv', _python(folder / 'python'))}:{_tools(folder / 'tools')}",
            folder / "cache",
        )
    own = {"PATH": f"{path}:{os.environ['PATH']}", "TMPDIR": f"{temporary}/", "PRIME_PYTHON_CACHE": str(cache)}
    return {**os.environ, **EQUAL_TASKS, **own, "NO_COLOR": "1", "COLUMNS": "200"}


def _python(prefix: Path) -> Path:
    """Return a copy of this interpreter. Its package `encodings`, which every start imports, hides Linux."""
    real = Path(sysconfig.get_path("stdlib"))
    library = prefix / real.parent.name / real.name
    shutil.copytree(real / "encodings", library / "encodings")
    for source, target in ((real.parent, library.parent), (real, library)):
        for entry in source.iterdir():
            if not (target / entry.name).exists():
                (target / entry.name).symlink_to(entry)
    shutil.copy(Path(__file__).with_name("hide_linux.py"), library / "encodings")
    with (library / "encodings/__init__.py").open("a") as file:
        file.write("\nfrom .hide_linux import audit\nsys.addaudithook(audit)\n")
    (prefix / "bin").mkdir()
    return Path(shutil.copy(sys.executable, prefix / "bin/python3"))


def _venv(folder: Path, python: Path) -> Path:
    """Return the folder of programs of an environment with that interpreter, and the packages of this one."""
    (programs := folder / "bin").mkdir(parents=True)
    (folder / "pyvenv.cfg").write_text(f"home = {python.parent}\ninclude-system-site-packages = false\n")
    for name in {"lib", sys.platlibdir, "bin/uv"}:
        (folder / name).symlink_to(Path(sys.prefix, name))
    (programs / "python").symlink_to(python)
    _program(programs / "prime", f"#!{programs}/python\nfrom prime._start import main\nmain()\n")
    return programs


def _tools(folder: Path) -> Path:
    folder.mkdir()
    for name, check in BSD_TOOLS.items():
        _program(folder / name, f'#!/bin/sh\n{check}\nexec {shutil.which(name)} "$@"\n')
    return folder


def _program(file: Path, text: str) -> None:
    file.write_text(text)
    file.chmod(0o755)
