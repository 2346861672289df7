"""The stop before an apply gives jobs from an earlier release this release's defaults."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NoReturn

from agent.cli.common import REFUSED, count, fail
from agent.cli.terminal import formatting
from agent.client.errors import suppress_refused
from agent.util.text import listed

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection

JOBS_NAMED_MAX: Final = 20  # for each default


def new_defaults(client: api.Client, selection: Selection) -> list[api.NewDefaultView]:
    """Return the new defaults that applying the selected jobs would give them."""
    defaults: list[api.NewDefaultView] = []
    with suppress_refused(HTTPStatus.NOT_FOUND):  # the project is new, or the agent runs 0.30.0
        url: Final = ("projects", selection.folder.valid_project.name, "new-defaults")
        defaults = client.get(url, consistent=True)["defaults"]
    selected = set(map(selection.name_of, selection.jobs)) if defaults else set()
    for default in defaults:
        default["jobs"] = [name for name in default["jobs"] if name in selected]
    return [default for default in defaults if default["jobs"]]


def stop_for(defaults: Sequence[api.NewDefaultView]) -> NoReturn:
    """Print each difference, and exit."""
    jobs = {name for default in defaults for name in default["jobs"]}
    formatting.note("\n".join(_lines(defaults)))
    fail(
        f"nothing was applied, because {count(len(jobs), 'job')} from an earlier release would get these new defaults",
        REFUSED,
        hint="edit jobs that rely on an old default (they stay in this list), then apply with --accept-defaults",
    )


def _lines(defaults: Sequence[api.NewDefaultView]) -> Iterator[str]:
    for default in defaults:
        yield f"{default['name']}: {default['text']}"
        yield f"    jobs: {listed(default['jobs'], JOBS_NAMED_MAX)}"
        yield f"    if a job relies on the old default, {default['hint']}"
        yield ""
