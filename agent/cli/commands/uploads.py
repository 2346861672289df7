"""The option --upload: the local files for a job's file params."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import USAGE, exit_on, fail
from agent.client.errors import UnreadableFile

if TYPE_CHECKING:
    from agent.cli import api

upload_option = click.option(
    "--upload", multiple=True, help="File for a file parameter. Can be repeated.", metavar="NAME=FILE"
)


def refuse_with_spec(texts: tuple[str, ...], params_from: str | None) -> None:
    """Exit with code 2 if the run of a spec file has an option that needs an applied job."""
    if texts or params_from is not None:
        option = "--upload" if texts else "--params-from"
        fail(f"{option} requires an applied job", USAGE, hint="apply the job, and run it by name instead of --file")


def files_of(texts: tuple[str, ...], types: Mapping[str, str], given: Collection[str]) -> dict[str, Path]:
    """Parse texts of one NAME=FILE each. Exits with code 2 unless each names a file param and a file that fits.

    types: those of the job's params. given: the params that --param sets.
    """
    from agent.client.uploads import problem_of
    from agent.jobspec.yaml_document import nearest

    known = [name for name, kind in types.items() if kind == "file"]
    files = {}
    for text in texts:
        name, _equals, written = text.partition("=")
        if not name or not written:
            fail(f"--upload {text!r}: expected NAME=FILE, such as {next(iter(known), 'sheet')}=a.csv", USAGE)
        if name in types and name not in known:
            fail(f"--upload {name}: this param has the type {types[name]}", USAGE, hint=f"use --param {name}=VALUE")
        if name not in known:
            fail(f"--upload {name}: the job has no such file param{nearest(name, known)}", USAGE)
        if name in files or name in given:
            fail(f"--upload {name}: this param was passed more than once", USAGE)
        files[name] = Path(written).expanduser()  # no shell expands the ~ in --upload=sheet=~/a.csv
        if problem := problem_of(files[name]):
            fail(f"--upload {name}: {written} {problem}", USAGE)
    return files


def uploaded(
    client: api.Client, project: str, job: str, texts: tuple[str, ...], given: Collection[str]
) -> dict[str, Any]:
    """Upload the files of --upload for an applied job, and return them as params. given: as in `files_of`."""
    from agent.cli.terminal.progress import ByteProgress
    from agent.client.uploads import FileBody

    if not texts:
        return {}
    declared = client.get(("projects", project, "jobs", job))["spec"].get("params", {})
    params = {}
    for name, path in files_of(texts, {name: one.get("type", "") for name, one in declared.items()}, given).items():
        body = FileBody(path)
        with exit_on(UnreadableFile), ByteProgress(f"uploading {name}", body.size) as progress:
            body.on_progress = progress.set
            params[name] = client.upload(("projects", project, "jobs", job, "uploads"), body)
    return params
