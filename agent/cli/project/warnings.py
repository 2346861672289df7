"""The warnings of `job plan` and `job apply` that concern the whole project."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from agent.cli.common import problem_view
from agent.cli.project.project_settings import own_settings
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.client.errors import Refused
from agent.jobspec.errors import Problem, as_forecast
from agent.project.requests import APPLY_S

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.project.job_selection import Selection

_REJECTIONS: Final = (409, 422)  # the statuses with which an agent rejects the jobs, and not the request


def planned_warnings(
    client: api.Client, selection: Selection, planned: Sequence[api.PlannedJobView], more: api.WarningPlanBody
) -> tuple[list[api.ProblemView], list[str]]:
    """Return the warnings and notes that applying the planned jobs would print. more: further fields of the request."""
    from agent.cli.project.plugin_files import with_plugin_advice

    warnings = disk_warnings(selection)
    settings = own_settings(selection.folder, selection.own)
    body: api.WarningPlanBody = {
        "previews": [job["preview"] for job in planned],
        "config": settings.get("config"),
        "presets": settings.get("presets"),
        "unchanged": [job["name"] for job in selection.unchanged.values()],
        **more,
    }
    if "skipped" in more:  # the apply changes a setting
        body |= {"variables": settings.get("variables"), "namespaces": settings["namespaces"]}
    url: Final = ("projects", selection.folder.valid_project.name, "warnings", "plan")
    try:
        response = client.post(url, body, read_s=APPLY_S)
    except Refused as error:
        return [*_rejections(error, selection.folder.project_file), *warnings], []
    of_agent = response["warnings"]
    if "plugins" not in more:
        of_agent = with_plugin_advice(of_agent, client, selection.folder, selection.changed)
    return [*of_agent, *warnings], response["notes"]


def disk_warnings(selection: Selection) -> list[api.ProblemView]:
    """Return the warnings that only the CLI can find, because agents cannot see the project's folder."""
    return [problem_view(as_forecast(one)) for problems in selection.disk_problems.values() for one in problems]


def _rejections(error: Refused, project_file: str) -> list[api.ProblemView]:
    """Turn a failed rehearsal of the apply into warnings, or note why the agent could not try it."""
    if error.status not in _REJECTIONS or error.code == "invalid":
        _note_failure(error)
        return []
    formatting.note("note: there may be more warnings once the jobs can be applied")
    problems = [
        Problem(one["file"], one["line"], one["column"], one["key"], one["message"], hint=one.get("hint", ""))
        for one in error.problems
    ]
    unplaced = Problem(project_file, 1, 1, "", error.detail, hint=error.hint)
    return [problem_view(as_forecast(problem)) for problem in problems or [unplaced]]


def _note_failure(error: Refused) -> None:
    reason = error.problems[0]["message"] if error.problems else error.detail
    formatting.note(f"note: the warnings may be incomplete, because the final check failed: {plain(reason)}")
