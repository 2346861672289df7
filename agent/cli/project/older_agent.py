"""The refusal to send a 0.30.0 agent the keywords that it would ignore, and the files that it would misjudge."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from agent.cli.common import REFUSED, fail, listed
from agent.client.errors import Refused
from agent.project.requests import FILES

if TYPE_CHECKING:
    from agent.cli import api
    from agent.project.folder import FolderJob

_IGNORED: Final = ("notify", "window")
_MENTIONED: Final = re.compile(r"""(^|[{,] *)["']?(notify|window)["']? *:""", re.MULTILINE)


def refuse_ignored_keywords(client: api.Client, jobs: Iterable[FolderJob]) -> None:
    """Exit if the agent is older than this release, and would ignore a keyword in one of these jobs' files."""
    files = dict.fromkeys(file for job in jobs for file in ((job.file.path, job.file.text), *job.file.parents))
    suspects = [(path, text) for path, text in files if _MENTIONED.search(text)]
    if not suspects or not client.has_older_agent():
        return
    from agent.jobspec.files.keywords import keywords_in
    from agent.jobspec.yaml_document import Problems, compose

    for path, text in suspects:
        for name, entry in keywords_in(compose(text, path, Problems())).items():
            if name in _IGNORED:
                message = f"{path}:{entry.position.line}: this agent is older than 0.31.0, and would ignore `{name}`"
                fail(message, REFUSED, hint="finish the upgrade first, or write the key that this keyword stands for")


def refuse_newer_files(client: api.Client, specs: Sequence[dict[str, Any]]) -> None:
    """Raise Refused if the agent is older than this release, and cannot take the files of these `job_body` results."""
    reason = next((reason for spec in specs if FILES in spec for reason in _newer_files(spec)), "")
    if reason and client.has_older_agent():
        text = f"this agent is older than 0.31.0, and {reason}, or finish the upgrade first"
        raise Refused(HTTPStatus.CONFLICT, "feature_level", text)


def _newer_files(spec: dict[str, Any]) -> Iterator[str]:
    from agent.jobspec.file_entries import IMPLIED_PROJECT

    for entry, archive in spec[FILES].items():
        if entry == IMPLIED_PROJECT:
            yield f"{spec['path']} needs the project's files; list them in `files`"
        if archive.ignored:
            yield f"cannot check whether a job would lose {listed(archive.ignored)}; list them in .primeignore"
        if folders := sorted(archive.listing.empty_folders):
            yield f"cannot receive the empty folder {folders[0]}; list it in .primeignore"
