"""The warnings of `job plan` and `job apply` that concern the whole command rather than one of its requests."""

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
    client: api.Client, selection: Selection, planned: Sequence[api.PlannedJobView]
) -> tuple[list[api.ProblemView], list[str]]:
    """Return the warnings and notes that applying the planned jobs would print."""
    from agent.cli.project.plugin_files import with_plugin_advice

    warnings = disk_warnings(selection)
    settings = own_settings(selection.folder, selection.own)
    body: api.WarningPlanBody = {
        "previews": [job["preview"] for job in planned],
        "config": settings.get("config"),
        "presets": settings.get("presets"),
    }
    try:
        response = _request(client, selection, body)
    except Refused as error:
        return [*_rejections(error, selection.folder.project_file), *warnings], []
    of_agent = with_plugin_advice(response["warnings"], client, selection.folder, selection.changed)
    return [*of_agent, *warnings], response["notes"]


def recheck_across_requests(client: api.Client, selection: Selection, responses: Sequence[api.JobsAppliedView]) -> None:
    """Replace the cross-job warnings of an apply's responses, each of which saw a partly applied project."""
    if len(responses) < 2:
        return
    try:
        final = _request(client, selection, {"applied": [selection.name_of(job) for job in selection.changed]})
    except Refused as error:
        _note_failure(error)
        return
    for response in responses:
        response["warnings"] = _without(response["warnings"], [*response["cross_job_warnings"], *final["warnings"]])
    responses[-1]["warnings"] += final["warnings"]


def disk_warnings(selection: Selection) -> list[api.ProblemView]:
    """Return the warnings that only the CLI can find, because agents cannot see the project's folder."""
    return [problem_view(as_forecast(one)) for problems in selection.disk_problems.values() for one in problems]


def _request(client: api.Client, selection: Selection, body: api.WarningPlanBody) -> api.WarningPlanView:
    """Ask an agent for the warnings. Raises Refused, which callers catch, because warnings never fail a command."""
    body["unchanged"] = [job["name"] for job in selection.unchanged.values()]
    return client.post(("projects", selection.folder.valid_project.name, "warnings", "plan"), body, read_s=APPLY_S)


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


def _without(warnings: Sequence[api.ProblemView], dropped: Sequence[api.ProblemView]) -> list[api.ProblemView]:
    unwanted = {frozenset(warning.items()) for warning in dropped}
    return [warning for warning in warnings if frozenset(warning.items()) not in unwanted]
