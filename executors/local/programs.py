"""The start of the supervisor and the watchdog, from a copy of their code in the agent's memory.

pip replaces the files of a running agent. A program started from them would be of another release than its agent, or
would fail while the files are missing. The agent therefore packs this package as a zip application when it starts, and
hands that to each program as a file in memory.
"""

from __future__ import annotations

import ctypes
import fcntl
import functools
import io
import marshal
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from importlib.machinery import SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from types import ModuleType
from typing import Final

_ROOT: Final = str(Path(__file__).parents[2])  # the folder that has prime's packages
_UNCHECKED: Final = MAGIC_NUMBER + (1).to_bytes(4, "little") + bytes(8)  # the head of compiled code, PEP 552
# linux/memfd.h and linux/fcntl.h. Builds of Python for old kernels lack these names, and `os.memfd_create`.
_CLOEXEC_AND_SEALING: Final = 3
_ADD_SEALS: Final = 1033
_READ_ONLY: Final = 15
_MAIN: Final = """
import os, runpy, sys
os.set_inheritable(int(os.path.basename(sys.argv.pop(0))), False)  # tasks must not get this archive
runpy.run_module("executors." + os.path.basename(sys.argv[0]).removesuffix(".py"), run_name="__main__")
"""

_libc: Final = ctypes.CDLL(None, use_errno=True)


def modules_of(package: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the file of each module of one of prime's packages. Paths would cost five times as much."""
    for folder, below, files in os.walk(f"{_ROOT}/{package}"):
        below[:] = [name for name in below if name != "__pycache__"]
        parent = folder.removeprefix(f"{_ROOT}/").replace("/", ".")
        for file in files:
            if file.endswith(".py") and not file.startswith("."):  # editors leave hidden links
                yield f"{parent}.{file.removesuffix('.py')}".removesuffix(".__init__"), f"{folder}/{file}"


@functools.cache
def archive() -> bytes:
    """Return the zip application, made of the files as they are at the first call. Raises OSError."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as files:
        files.writestr(zipfile.ZipInfo("__main__.py"), _MAIN)
        for name, path in modules_of("executors"):
            inner = path.removeprefix(f"{_ROOT}/")
            loader = SourceFileLoader(name, path)
            files.writestr(zipfile.ZipInfo(inner), loader.get_data(path))
            if name in sys.modules:  # compiling would double the time of a program's start
                files.writestr(zipfile.ZipInfo(f"{inner}c"), _UNCHECKED + marshal.dumps(loader.get_code(name)))
    return packed.getvalue()


def launch(
    program: ModuleType, argument: str, *, stdin: int, stdout: int, stderr: int | None
) -> subprocess.Popen[bytes]:
    """Start a module of `executors` as a program, in a session of its own. Raises OSError.

    Its command line has the module's path, so that `ps` shows what it is. That file is not read.
    """
    fd = _libc.memfd_create(b"prime", _CLOEXEC_AND_SEALING)
    if fd < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"memfd_create: {os.strerror(code)}")
    with os.fdopen(fd, "wb") as file:
        file.write(archive())
        file.flush()
        fcntl.fcntl(fd, _ADD_SEALS, _READ_ONLY)
        return subprocess.Popen(
            [sys.executable, "-I", "-S", "-X", "utf8", f"/proc/self/fd/{fd}", str(program.__file__), argument],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            pass_fds=[fd],
            env={"LANG": "C.UTF-8"},  # nothing of the agent's environment, which may contain its keys
            cwd="/",
            start_new_session=True,
        )
