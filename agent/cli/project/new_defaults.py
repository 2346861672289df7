"""The stop before an apply gives jobs from an earlier release this release's defaults."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from agent.cli.common import REFUSED, count, fail
from agent.cli.terminal import formatting
from agent.client.errors import suppress_refused
from agent.util.text import listed

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection

JOBS_NAMED_MAX: Final = 20  # for each default


def has_old_jobs(client: api.Client, selection: Selection) -> bool:
    """Return whether the apply may replace a job that an earlier release stored."""
    with suppress_refused(HTTPStatus.NOT_FOUND):  # the project is new, or the agent runs 0.30.0
        url: Final = ("projects", selection.folder.valid_project.name, "new-defaults")
        old = client.get(url, consistent=True)["jobs"]
        return bool(old) and not set(old).isdisjoint(map(selection.name_of, selection.changed))
    return client.has_older_agent()


def stop_for_defaults(plans: Iterable[api.PlannedJobView]) -> None:
    """Print the new defaults in these plans, and exit if there are any."""
    defaults: dict[str, api.NewDefaultView] = {}
    for plan in sorted(plans, key=lambda plan: plan["name"]):
        for default in plan.get("new_defaults", ()):  # 0.30.0 sends none
            defaults.setdefault(default["name"], {**default, "jobs": []})["jobs"].append(plan["name"])
    if not defaults:
        return
    jobs = {name for default in defaults.values() for name in default["jobs"]}
    widest_first = sorted(defaults.values(), key=lambda default: -len(default["jobs"]))  # the rare ones stay on screen
    formatting.note("\n".join(_lines(widest_first)))
    fail(
        f"nothing was applied, because {count(len(jobs), 'job')} from an earlier release would get these new defaults",
        REFUSED,
        hint="edit jobs that rely on an old default (most stay in this list), then apply with --accept-defaults",
    )


def _lines(defaults: Sequence[api.NewDefaultView]) -> Iterator[str]:
    for default in defaults:
        yield f"{default['name']}: {default['text']}"
        yield f"    jobs: {listed(default['jobs'], JOBS_NAMED_MAX)}"
        yield f"    if a job relies on the old default, {default['hint']}"
        yield ""
