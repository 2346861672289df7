"""Hashes by which a command and an agent find that a job has not changed (docs/design/ticks.md#applying-jobs)."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from typing import Final, Protocol

DIGEST_CHARACTERS: Final = 32


class JobTexts(Protocol):
    """A job as a folder or a request has it."""

    @property
    def path(self) -> str: ...

    @property
    def text(self) -> str: ...

    @property
    def parents(self) -> Sequence[tuple[str, str]]: ...

    @property
    def assets(self) -> Mapping[str, bytes]: ...

    @property
    def executable(self) -> Collection[str]: ...

    @property
    def matches(self) -> Sequence[str]: ...


def job_digest(job: JobTexts, archives: Mapping[str, str]) -> str:
    """Return the hash of all that a request has of a job. archives: the hash for each entry of its `files`."""
    parts = [job.path, job.text, str(len(job.parents)), *(text for parent in job.parents for text in parent)]
    parts += (str(len(archives)), *(text for archive in sorted(archives.items()) for text in archive))
    for path, data in sorted(job.assets.items()):
        parts += (path, hashlib.sha256(data).hexdigest(), "x" if path in job.executable else "")
    parts += job.matches
    return text_digest("".join([f"{len(part)}:{part}" for part in parts]))


def text_digest(text: str) -> str:
    """Return the hash of a text."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:DIGEST_CHARACTERS]
