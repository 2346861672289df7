"""The two names of a project file, and the paths of the jobs that a prime.yaml defines inline."""

from __future__ import annotations

from typing import Final

OPTIMUS_FILE: Final = "optimus.yaml"
PRIME_FILE: Final = "prime.yaml"
_INLINE: Final = f"{PRIME_FILE}#"


def inline_path(name: str) -> str:
    """Return the path that identifies an inline job. It has no line number, so moving the job does not change it."""
    return _INLINE + name


def is_inline(path: str) -> bool:
    """Return whether a path is that of an inline job, or of one of its assets."""
    return path.startswith(_INLINE)


def asset_path(job: str, asset: str) -> str:
    """Return the path of an asset in problems. Inline jobs share their folder, so theirs begin with the job's path."""
    folder = job if is_inline(job) else job.rpartition("/")[0]
    return f"{folder}/assets/{asset}" if folder else f"assets/{asset}"
