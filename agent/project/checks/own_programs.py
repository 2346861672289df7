"""The commands that run a project's own code, although they name none of its files."""

from __future__ import annotations

import os
import posixpath
from pathlib import Path
from typing import Final

from agent.jobspec.jobspec import JobSpec
from agent.project.checks.script_paths.of_job import script_instances

_MANIFEST: Final = "pyproject.toml"
# `make` is not among them: uploaded files all have the same time, so it could skip its work and succeed.
_NODE_RUNNERS: Final = ("npm", "pnpm", "yarn")


def own_programs(root: Path, job: JobSpec) -> set[str]:
    """Return the `[project.scripts]` of a job's `requirements`, and the runners of the project's package.json."""
    programs = set(_NODE_RUNNERS if os.path.isfile(root / "package.json") else ())  # noqa: PTH113  never raises
    for path in {one.requirements or "" for one in script_instances(job)}:
        folder, name = posixpath.split(path)
        if name in (_MANIFEST, "uv.lock"):
            programs.update(_script_names(root / folder / _MANIFEST))
    return programs


def _script_names(manifest: Path) -> list[str]:
    import tomllib

    try:
        return list(tomllib.loads(manifest.read_text("utf-8-sig"))["project"]["scripts"].keys())
    except OSError, ValueError, LookupError, TypeError, AttributeError:  # it has none, or another check rejects it
        return []
