"""The commands' part of a capture of Airflow: reading its file, the steps of a move, and the comparison of a plan."""

from __future__ import annotations

import os
import shlex
import stat
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from agent.cli.common import USAGE, count, fail
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from prime._dag_contract import job_name

if TYPE_CHECKING:
    from agent.project.airflow.capture.content import Capture
    from agent.project.folder import Folder

F = TypeVar("F", bound=Callable[..., Any])

USUAL_FILE: Final = "../airflow.capture"
_IN_AIRFLOW: Final = "docker compose exec -T airflow-scheduler"


def capture_option(text: str) -> Callable[[F], F]:
    """Return the option `--capture`, with its help."""
    kind = click.Path(exists=True, dir_okay=False, path_type=Path)
    return click.option("--capture", type=kind, help=f"Output of the `prime capture` script. {text}")


def capture_command(file: str = USUAL_FILE) -> str:
    """Return the command that saves a capture for its owner only. An existing file would keep its mode."""
    name = shlex.quote(file)
    return f"(umask 077; rm -f {name}; prime capture | {_IN_AIRFLOW} python - > {name})"


def open_capture(file: Path, project: Path | None = None) -> Capture:
    """Return the capture in a file, with warnings of its dangers and gaps. Exits with code 2 if it is damaged.

    project: the folder of a project that has no project file yet.
    """
    from agent.project.airflow.capture.frame import BYTES_MAX

    try:
        with file.open("rb") as stream:
            data = stream.read(BYTES_MAX + 1)
    except OSError as error:
        fail(plain(f"cannot read {file}: {error.strerror}"), USAGE)
    return capture_in(data, file, project)


def capture_in(data: bytes, file: Path, project: Path | None = None) -> Capture:
    """Return the capture in the content of a file, as `open_capture` does."""
    from agent.project.airflow.capture.content import read_capture
    from agent.project.airflow.capture.frame import Damaged

    for text in _dangers(file, project):
        formatting.note(plain(f"warning: {file} {text}"))
    try:
        capture = read_capture(data)
    except Damaged as error:
        fail(plain(f"{file} {error}"), USAGE)
    for text in capture.lacks():
        formatting.note(plain(f"warning: {file} {text}"))
    return capture


def with_dags(file: Path) -> Capture:
    """Return the capture in a file. Exits with code 2 if it lacks the DAGs."""
    capture = open_capture(file)
    if "dags" in capture.unread:
        fail(plain(f"{file} does not list the DAGs of your Airflow; capture its scheduler"), USAGE)
    return capture


def _dangers(file: Path, project: Path | None) -> Iterator[str]:
    from agent.project.layout import find_folder

    if not file.is_file():  # stdin or a pipe
        return
    if os.name == "posix" and file.stat().st_mode & (stat.S_IRGRP | stat.S_IROTH):
        yield f"contains passwords, and other users can read it; run `chmod 600 {shlex.quote(str(file))}`"
    root = (project or find_folder(Path.cwd()) or Path.cwd()).resolve()
    repository = next((one for one in (root, *root.parents) if (one / ".git").exists()), root)
    if file.resolve().is_relative_to(repository):
        yield "contains passwords and is inside the repository; move it out before you commit"


def first_steps(file: str) -> list[str]:
    """Return the steps of a move that follow `prime init`."""
    name = shlex.quote(file)
    return [
        f"next: set the secrets with `prime secret import {name}`",
        f"next: compare the DAGs with `prime job plan --capture {name}`, which prints the remaining steps",
    ]


def compared(folder: Folder, capture: Capture) -> dict[str, list[str]]:
    """Return the ids of the DAGs that only one side has, and of the others by whether Airflow runs them."""
    own = {dag_id for found in folder.dags.values() for dag_id in found.dag_ids.values()}
    own |= {name for found in folder.dags.values() for name in found.unchecked if name in capture.dags}
    shared = sorted(own & capture.dags.keys())
    return {
        "only_in_airflow": sorted(capture.dags.keys() - own),
        "only_in_project": sorted(own - capture.dags.keys()),
        "paused": [dag_id for dag_id in shared if capture.dags[dag_id].paused],
        "active": [dag_id for dag_id in shared if not capture.dags[dag_id].paused],
    }


def comparison_lines(dags: dict[str, list[str]]) -> Iterator[str]:
    """Yield the lines of a plan for a comparison."""
    texts = {
        "only_in_airflow": "! only in Airflow; prime rejected them, or the project lacks their files",
        "only_in_project": "! only in the project; leave them disabled, or list their files in .airflowignore",
        "paused": "  paused in Airflow",
    }
    for key, text in texts.items():
        if dags[key]:
            yield plain(f"{text}: {', '.join(dags[key])}")
    yield f"  {count(len(dags['paused']) + len(dags['active']), 'DAG')} in both Airflow and the project"


def last_steps(file: Path, active: list[str]) -> list[str]:
    """Return the steps of a move that follow its plan. active: the DAGs that Airflow still runs."""
    name = shlex.quote(str(file))
    steps = ["next: apply the jobs with `prime job apply`"]
    enable = "next: take over each DAG that should run, with `prime job enable JOB`"
    if active:
        steps += [
            f"next: pause these DAGs in Airflow, producers first, once their runs have finished: {', '.join(active)}",
            f"next: capture Airflow again with your first command, such as `{capture_command(str(file))}`",
            f"next: update the Variables that tasks have changed since, with `prime secret import {name}`",
        ]
        enable = f"next: take them over with `prime job enable {' '.join(map(job_name, active))}`"
    return [
        *steps,
        f"next: import their results and asset state with `prime run import --capture {name}`",
        enable,
        f"next: delete the passwords with `rm {name}`",
    ]
