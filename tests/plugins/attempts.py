"""Attempts of a shipped plugin without an agent: its real command, in a folder as the worker fills it."""

from __future__ import annotations

import io
import os
import subprocess
import zipfile
from collections.abc import Mapping
from pathlib import Path

from agent.plugins import shipped
from executors.local.python_tools import PythonCache
from prime._contract import PLUGIN_FOLDER

Files = Mapping[str, str | bytes]


class Host:
    """A host with its cache of environments. Its attempts reach no index, unless their config has UV_OFFLINE=0."""

    def __init__(self, root: Path, limit_bytes: int = 2**40) -> None:
        self.root = root
        self.cache = PythonCache(root / "cache", limit_bytes)
        self.cache.create(None)
        self.attempts: list[Path] = []

    def environments(self) -> list[Path]:
        """Return the environments in the cache."""
        return sorted(path for path in self.cache.folder(None).glob("environments/*") if path.is_dir())

    def start(self, name: str, files: Files, **config: str) -> subprocess.Popen[str]:
        """Start an attempt of a plugin. Its folder is `attempts[-1]`, and its output has stderr too."""
        plugin, folder = shipped()[name], self.root / f"attempt {len(self.attempts)}"
        self.attempts.append(folder)
        (folder / "out").mkdir(parents=True)
        assert plugin.programs
        assert plugin.sources
        programs = {f"{PLUGIN_FOLDER}/{path}": plugin.sources[digest] for path, digest in plugin.programs.items()}
        write(folder / "in", {**files, **programs})
        environment = {
            "PATH": os.defpath,
            "HOME": str(self.root),
            "PYTHONUNBUFFERED": "1",
            "UV_OFFLINE": "1",
            **self.cache.variables(None),
            **plugin.default_config,
            **config,
            "JOB_DIR": str(folder),
        }
        entrypoint = plugin.version().entrypoint
        command = (entrypoint.shell, "-c", entrypoint.script)
        return subprocess.Popen(
            command,
            cwd=folder,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, name: str, files: Files, **config: str) -> tuple[int, str]:
        """Return the exit code and the output of an attempt."""
        return finish(self.start(name, files, **config))


def finish(attempt: subprocess.Popen[str]) -> tuple[int, str]:
    """Close the input of an attempt, and return its exit code and the rest of its output."""
    with attempt:
        assert attempt.stdin is not None
        assert attempt.stdout is not None
        attempt.stdin.close()
        output = attempt.stdout.read()
    return attempt.returncode, output


def write(folder: Path, files: Files) -> None:
    """Write files below a folder."""
    for path, content in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content.encode() if isinstance(content, str) else content)


def wheel(version: str = "1.0", *, name: str = "tiny", text: str = "", folder: str = "wheels") -> dict[str, bytes]:
    """Return the file of a package whose module has `VERSION`, and then `text`."""
    info = f"{name}-{version}.dist-info"
    members = {
        f"{name}.py": f"VERSION = {version!r}\n{text}",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nGenerator: tests\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    members[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in (*members, f"{info}/RECORD"))
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for path, content in members.items():
            archive.writestr(zipfile.ZipInfo(path), content)
    return {f"{folder}/{name}-{version}-py3-none-any.whl": data.getvalue()}
