"""A project with successful and failed runs, and each release's CLI in its folder."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.releases.commands import runner
from tests.releases.installations import PYTHON, Installation

FILES = {
    "optimus.yaml": "project: {name: shop, config: {pool.database: 1}}\nnamespaces: [{name: sales, job: {path: jobs}}]",
    "secret.txt": "sesame",
    "secrets.env": "PASSWORD=sesame",
    "access.yaml": "namespaces: {shop/sales: {executors: [docker]}}",
    "token.jwt": "e30.e30.e30",
    "plugins/tell.yaml": "{name: tell, plugintype: hook, hooktype: post, image: busybox, entrypoint: echo}",
}


def job(script: str = "true", **keys: object) -> dict[str, object]:
    """Return the spec of a daily job whose schedule has ended."""
    return {
        "version": 3,
        "owner": "tests",
        "schedule": {"start_date": "2026-03-01", "end_date": "2026-03-10", "interval": "0 2 * * *"},
        "behavior": {"needs_ticks": "all"},
        "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": script}},
        **keys,
    }


def write_project(folder: Path, jobs: Mapping[str, dict[str, object]]) -> Path:
    """Write the project with these jobs, and return its folder."""
    specs = {f"jobs/{name}/job.yaml": json.dumps({"name": name, **spec}) for name, spec in jobs.items()}
    for name, text in (FILES | specs).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


class Terminal:
    """A process that runs one release's commands."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, *words: str) -> tuple[int | None, str]:
        """Return a command's exit code, or None if it crashed, and its output."""
        print(json.dumps(words), file=self._process.stdin, flush=True)
        return tuple(json.loads(self._process.stdout.readline()))

    def expect(self, code: int, line: str) -> None:
        """Run a command that must exit with this code."""
        actual, output = self.run(*line.split())
        assert actual == code, f"{line}: {output}"


@contextmanager
def terminal(release: Installation, folder: Path, host: str) -> Iterator[Terminal]:
    """Start a release's CLI in a project folder, without the user's contexts and tokens."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("PRIME_", "XDG_"))}
    own = {"PRIME_HOST": host, "HOME": f"{folder}-home", "BROWSER": "true"}
    with subprocess.Popen(
        [*PYTHON, runner.__file__],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=folder,
        env=inherited | release.environment | own,
        text=True,
    ) as process:
        try:
            yield Terminal(process)
        finally:
            process.kill()
