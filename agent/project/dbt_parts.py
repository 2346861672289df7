"""The files and folders that dbt reads of its project, for a job that names them one by one in `files`."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping
from typing import Any, Final

import yaml

from agent.jobspec.file_entries import OF_JOB
from agent.project.sent_files import Packed, Packer

PROJECT_FILE: Final = "dbt_project.yml"
_FILES: Final = ("packages.yml", "dependencies.yml", "package-lock.yml", "selectors.yml", "catalogs.yml", "vars.yml")
_FOLDERS: Final = {
    **{kind: [f"{kind}s"] for kind in ("model", "macro", "seed", "snapshot", "test", "function")},
    "analysis": ["analyses"],
    "docs": [],
    "asset": [],
}


def parts_of(settings: Mapping[str, Any]) -> list[str]:
    """Return the paths that dbt looks for in a project with these settings, whether they exist or not."""
    found = [PROJECT_FILE, *_FILES, ".dbtignore"]
    for kind, default in _FOLDERS.items():
        written = settings.get(f"{kind}-paths")
        found += (posixpath.normpath(str(path)) for path in (written if isinstance(written, list) else default))
    return found


def unsent_parts(packer: Packer, job: str, packed: Mapping[str, Packed]) -> Iterator[str]:
    """Yield a warning for each part that a job lacks, if it has a project file as an entry of its own."""
    for entry in (one for one in packed if posixpath.basename(one) == PROJECT_FILE):
        base, place = packer.start(job, entry)
        try:
            settings = yaml.safe_load((base / place).read_bytes())
        except OSError, yaml.YAMLError:  # dbt reports it
            continue
        sent = [f"{path}/" for archive in packed.values() for path in archive.listing.files]
        parts = parts_of(settings) if isinstance(settings, dict) else []
        for part in (entry.removesuffix(PROJECT_FILE) + one for one in parts):
            prefix = f"{part.removeprefix(OF_JOB)}/"
            if not any(path.startswith(prefix) for path in sent) and packer.has_files(job, part):
                yield f"dbt runs without {part}, because it is not uploaded with the job; add it to `files`"
