"""The refusal to send a 0.30.0 agent the keywords that it would ignore. It rejects the other keywords itself."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from agent.cli.common import REFUSED, fail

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
