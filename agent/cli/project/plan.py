"""`prime job plan`, and the jobs that `prime job apply --prune` deletes."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from agent.cli import api
from agent.cli.common import (
    CHANGES,
    REFUSED,
    RUN_FAILED,
    USAGE,
    count,
    fail,
    listed,
    online,
    open_folder,
    placed,
    plan_format_option,
    python_option,
    show_problems,
    without,
)
from agent.cli.lazy import Command
from agent.cli.project.apply import batches_of, plan_jobs, plugin_bodies, skipped_jobs, unlisted_members
from agent.cli.project.captures import capture_option, compared, comparison_lines, last_steps, with_dags
from agent.cli.project.environment import applying_options, refuse_other, show_unexpanded, switches
from agent.cli.project.job_selection import Selection, read_jobs
from agent.cli.project.older_agent import refuse_ignored_keywords
from agent.cli.project.project_settings import (
    Change,
    applied_settings,
    changes_of,
    counted,
    lines_of,
    note_kept,
    own_settings,
    shortened,
)
from agent.cli.project.removed_jobs import RemovedJobs, leave_option
from agent.cli.project.warnings import planned_warnings
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.cli.terminal.streams import plain
from agent.cli.terminal.suggestions import completed
from agent.client.errors import suppress_refused
from agent.jobspec.job_patterns import is_pattern
from agent.project.folder import Folder
from agent.project.job_digests import text_digest
from agent.project.requests import APPLY_S
from agent.util.collector import rare_collections
from agent.util.text import keeping_their_code
from agent.util.wording import worded

DIFF_LINES: Final = 20  # of each text in the short form
WARNING_LINES: Final = 50  # in Markdown, which must fit in a pull request comment
_FILE: Final = "files/"  # begins the change of a file that the key `files` sends
MARKS: Final = {"new": "+", "changed": "~"}


@click.command(cls=Command)
@click.argument("where", required=False, default=".", type=click.Path(exists=True, path_type=Path), metavar="[PATH]")
@click.option("--prune", is_flag=True, help="Count the jobs that `job apply --prune` would delete as changes.")
@leave_option
@capture_option("List DAGs that exist only in the capture or only in the project.")
@applying_options
@python_option
@plan_format_option
@online
@rare_collections()
def plan(client: api.Client, where: Path, capture: Path | None, leave: tuple[str, ...], *, prune: bool) -> None:
    """Preview what `job apply` would change. Exits with 5 if there are changes, otherwise 0."""
    folder = open_folder(where)
    project = folder.valid_project.name
    if capture is not None and where.resolve() != folder.root.resolve():
        fail("--capture compares the whole project; omit PATH", USAGE)
    airflow = with_dags(capture) if capture is not None else None
    selection = read_jobs(client, folder, where, is_plan=True)
    refuse_ignored_keywords(client, selection.jobs)
    before = applied_settings(client, folder)
    refuse_other(before, folder, selection.own, switch=switches())
    more = _newer_fields(client, selection, before)
    _check(client, selection, has_plugins="plugins" in more)
    show_unexpanded(folder)
    settings = changes_of(before, folder, selection.own)
    note_kept(before, folder, selection.own)
    planned = _planned(client, selection, more)
    new_plugins = _new_plugins(client, selection) if "plugins" in more else []
    removed = RemovedJobs(client, selection, where, leave)
    missing = removed.missing()
    objection = removed.objection(missing if prune else {})
    between = _between_jobs(client, project, planned, missing if prune else {})
    if prune and missing and not client.has_older_agent():
        more["deleted"] = [name for names in missing.values() for name in names]
    warnings, job_notes = planned_warnings(client, selection, planned, more)
    warnings = placed(warnings, folder)
    further = _not_among(between["warnings"], warnings)
    formatting.problems(warnings)
    _warn(further)
    planned = sorted([*planned, *_unchanged(selection)], key=lambda job: job["name"])
    ending = unlisted_members(client, selection) if prune else []
    job_notes += [f"--prune stops the unlisted partition keys of {listed(ending)}"] if ending else []
    job_notes += [f"the apply also stores these new or changed plugins: {listed(new_plugins)}"] if new_plugins else []
    job_notes += [f"the apply will be refused: {objection.text}; {objection.hint}"] if objection else []
    differences = (ending, before is None, settings, new_plugins, between["dependencies"], prune and missing, objection)
    changed = any(differences) or any(job["effect"] != "unchanged" for job in planned)
    view = {"project": project, "changed": changed, "settings": settings, "jobs": _views(selection, planned, between)}
    if selection.unchecked:
        view["unchecked"] = {name: dags.unchecked for name, dags in selection.unchecked.items()}
    notes = [f"! {plain(text)}" for text in (*selection.unchecked_notes(), *job_notes)]
    unused = unused_state_in([*planned, between])
    view["unused_state"] = [without(one, "note") for one in unused]
    notes += [f"! {plain(one['note'])}" for one in unused]
    view["warnings"] = warnings
    view["notes"] = job_notes
    if _is_markdown():  # a pull request shows only stdout
        notes += _warning_lines(warnings, further)
    view["old_code"] = list(_old_code(project, planned))
    steps = []
    if capture is not None and airflow is not None:
        view["capture"] = dags = compared(folder, airflow)
        notes += comparison_lines(dags)
        steps = last_steps(capture, dags["active"])
    gone = [{"name": name, "namespace": namespace} for namespace, names in missing.items() for name in names]
    formatting.output(
        {**view, "missing": gone, "dependencies": between["dependencies"], "restates": between["restates"]},
        lambda _: _show(folder, [*notes, *_lines(project, settings, planned, missing, between, prune=prune)]),
    )
    for step in steps:
        formatting.note(plain(step))
    selection.exit_if_refused()
    if changed:
        raise SystemExit(CHANGES)


def unused_state_in(
    responses: Iterable[api.PlannedJobView | api.DependencyPlanView | api.JobsAppliedView],
) -> list[api.UnusedStateView]:
    """Return the stored state that goes out of use."""
    return [one for response in responses for one in response["unused_state"]]


def _newer_fields(client: api.Client, selection: Selection, before: api.ProjectView | None) -> api.WarningPlanBody:
    """Return the parts of the planned apply that a 0.30.0 agent would reject, unless this is one."""
    fields: api.WarningPlanBody = {}
    if plugins := plugin_bodies(selection):
        fields["plugins"] = plugins
    if before is not None and changes_of(before, selection.folder, selection.own):
        fields["skipped"] = skipped_jobs(before, client, selection)
    if not selection.folder.has_schedules or (before and not before.get("schedules", True)):
        fields["schedules"] = selection.folder.has_schedules
    return {} if fields and client.has_older_agent() else fields


def _new_plugins(client: api.Client, selection: Selection) -> list[str]:
    """Return the folder's plugins that are not applied as they are."""
    folder = selection.folder
    applied: dict[str, str] = {}
    with suppress_refused("unknown_project"):
        applied = {
            one["digest"]: one["name"]
            for one in client.get(("projects", folder.valid_project.name, "plugins"))["plugins"]
        }
    same = {applied.get(text_digest(text)) for _path, text in folder.plugin_files}
    return sorted(folder.plugins.keys() - same)


def _check(client: api.Client, selection: Selection, *, has_plugins: bool) -> None:
    """Exit with the code of a refusal if a job has errors. has_plugins: the apply would send the folder's plugins."""
    from agent.cli.project.plugin_files import unapplied_problems

    folder = selection.folder
    if errors := selection.errors():
        show_problems(errors, folder)
        fail(f"cannot apply the jobs: {count(len(errors), 'error')}", REFUSED)
    unapplied = [] if has_plugins else unapplied_problems(client, folder.valid_project.name, folder, selection.jobs)
    show_problems([{**problem, "severity": "warning"} for problem in unapplied], folder)


def _planned(client: api.Client, selection: Selection, more: api.WarningPlanBody) -> list[api.PlannedJobView]:
    """Return what the agent says about each job that may have changed."""
    folder = selection.folder
    jobs = selection.changed
    project = folder.valid_project.name
    settings = own_settings(folder, selection.own) | without(more, "skipped")
    found: list[api.PlannedJobView] = []
    with Progress("planning jobs", len(jobs)) as progress:
        for namespace, batch in batches_of(jobs):
            found += plan_jobs(client, project, namespace, batch, settings)
            progress.done += len(batch)
    return found


def job_plans(client: api.Client, selection: Selection, before: api.ProjectView | None) -> list[api.PlannedJobView]:
    """Return the plans of the jobs that may have changed. before: the applied settings."""
    return _planned(client, selection, _newer_fields(client, selection, before))


def _unchanged(selection: Selection) -> Iterator[api.PlannedJobView]:
    """Yield the plans of the jobs that were not sent."""
    for job in selection.unchanged.values():
        yield {
            "name": job["name"],
            "effect": "unchanged",
            "changes": [],
            "texts": {},
            "next_tick": None,
            "draft": "",
            "preview": "",
            "schedule": None,
            "renamed_to": None,
            "dependencies": [],
            "ticks_with_data": 0,
            "window": None,
            "outdated_models": [],
            "unused_state": [],
            "code": None,
            "keeps_code": True,
            "old_models": None,
            "warnings": [],
            "new_defaults": [],
        }


def _old_code(project: str, jobs: Iterable[api.PlannedJobView]) -> Iterator[dict[str, object]]:
    """Yield the jobs whose code changes, and that then have ticks or dbt models of other code."""
    for job in jobs:
        code = job["code"]
        if code and code["old"]:
            yield {
                "job": f"{project}/{job['name']}",
                "code": code["after"],
                "ticks": code["old"]["ticks"],
                "readers": code["readers"],
                "command": code["command"],
            }
        elif old := job["old_models"]:
            yield {
                "job": f"{project}/{job['name']}",
                "code": None,
                "ticks": 0,
                "models": [model["id"] for model in old["models"]],
                "readers": old["readers"],
                "command": old["command"],
            }


def _between_jobs(
    client: api.Client, project: str, jobs: Sequence[api.PlannedJobView], deleted: Mapping[str, Sequence[str]]
) -> api.DependencyPlanView:
    """Return the inferred and matched dependencies that would begin or end, and the ticks that would become stale."""
    drafts = [job["draft"] for job in jobs]
    gone = [name for names in deleted.values() for name in names]
    url: Final = ("projects", project, "dependencies", "plan")
    response = client.post(url, {"drafts": drafts, "deleted": gone}, read_s=APPLY_S)
    matched = [edge for job in jobs for edge in job["dependencies"]]
    edges = {(edge["job"], edge["on"], edge["effect"]): edge for edge in (*response["dependencies"], *matched)}
    return {**response, "dependencies": list(edges.values())}


def _not_among(texts: Sequence[str], warnings: Sequence[api.ProblemView]) -> list[str]:
    """Drop the dependency plan's warnings that are also reported with a file and line. Only their prefixes differ."""
    reasons = {reason for one in warnings for reason in (one["message"], one["message"].partition(": ")[2])}
    return [text for text in texts if text.split(": ", 1)[-1] not in reasons]


def _warn(texts: Iterable[str]) -> None:
    for text in texts:
        formatting.note(f"warning: {plain(text)}")


def _warning_lines(warnings: Sequence[api.ProblemView], further: Sequence[str]) -> list[str]:
    """Return the warnings as lines of a plan. A warning that many files share gets one line."""
    places: dict[str, list[str]] = {}
    for warning in warnings:
        key = f"{warning['key']}: " if warning["key"] else ""
        places.setdefault(key + warning["message"], []).append(f"{warning['file']}:{warning['line']}")
    texts = [*further, *(f"{listed(files)}: {text}" for text, files in places.items())]
    lines = [f"! {plain(text)}" for text in texts[:WARNING_LINES]]
    if len(texts) > WARNING_LINES:
        lines.append(f"! ... {count(len(texts) - WARNING_LINES, 'more warning')}, see -o json")
    return lines


def _is_markdown() -> bool:
    return bool(click.get_current_context().meta[formatting.FORM] == "markdown")


def _views(selection: Selection, jobs: Sequence[api.PlannedJobView], between: api.DependencyPlanView) -> list[object]:
    """Return the plans of jobs for `-o json`, each with its namespace and with what its revision does."""
    namespaces = {selection.name_of(job): job.namespace for job in selection.jobs}
    revisions = {one["job"].partition("/")[2]: without(one, "job") for one in between["revisions"]}
    return [
        without(job, "draft", "preview", "dependencies", "unused_state")
        | {"namespace": namespaces[name], "revision": revisions.get(name)}
        for job in jobs
        for name in [job["name"]]
    ]


def _show(folder: Folder, lines: Iterable[str]) -> None:
    """Print the lines of a plan, of which the last is the summary. In Markdown, users' text stays in a code block."""
    if not _is_markdown():
        for line in lines:
            formatting.exact(line)
        return
    *changes, summary = lines
    place = f" in {_code(folder.environment)}" if folder.environment else ""
    formatting.exact(f"### Plan for {_code(folder.valid_project.name)}{place}\n\n{summary}")
    if text := "\n".join(changes):
        fence = _longer_fence(text, 3)
        formatting.exact(f"\n{fence}diff\n{text}\n{fence}")


def _code(name: str) -> str:
    fence = _longer_fence(name, 1)
    return f"`{plain(name)}`" if len(fence) == 1 else f"{fence} {plain(name)} {fence}"


def _longer_fence(text: str, least: int) -> str:
    """Return backticks that no part of a text can close."""
    return "`" * max([least, *(len(run) + 1 for run in re.findall("`+", text))])


def _lines(
    project: str,
    settings: list[Change],
    jobs: Sequence[api.PlannedJobView],
    missing: Mapping[str, Sequence[str]],
    between: api.DependencyPlanView,
    *,
    prune: bool,
) -> Iterator[str]:
    dependencies = between["dependencies"]
    revisions = {one["job"]: one for one in between["revisions"]}
    yield from lines_of(project, settings)
    for job in jobs:
        yield from _job_lines(job, revisions.get(f"{project}/{job['name']}"))
    for namespace, names in missing.items():
        for name in names:
            fate = "would be deleted" if prune else "kept; use `job apply --prune` to delete it"
            yield f"- {name} is not in the {namespace} namespace's folder: {fate}"
    gone = [name for names in missing.values() for name in names]
    new = [job["name"] for job in jobs if job["effect"] == "new" and job["next_tick"]]
    if gone and new:
        pair = f"{gone[0]} {new[0]}" if len(gone) == len(new) == 1 else "OLD NEW"
        formatting.note(
            "note: a job applied under a new name starts without state or history, and catch_up reruns its past ticks; "
            f"to keep both, run `prime job rename {pair}` before applying"
        )
    for change in dependencies:
        reader, writer = (key.removeprefix(f"{project}/") for key in (change["job"], change["on"]))
        mark, verb = ("+", "depends") if change["effect"] == "added" else ("-", "no longer depends")
        yield plain(f"{mark} {reader} {verb} on {writer}: {change['resource']}")
    if keeping := sum(map(_keeps_code_with_new_files, jobs)):
        yield keeping_their_code(keeping)
    effects = [job["effect"] for job in jobs]
    counts = [f"{effects.count(effect)} {effect}" for effect in ("new", "changed", "unchanged")]
    added = sum(change["effect"] == "added" for change in dependencies)
    kind = "dependencies" if any(is_pattern(change["resource"]) for change in dependencies) else "inferred dependencies"
    inferred = f"; {kind}: {added} added, {len(dependencies) - added} removed" if dependencies else ""
    yield f"{count(len(jobs), 'job')}: {', '.join(counts)}{counted(settings)}{inferred}"


def _job_lines(job: api.PlannedJobView, revision: api.PlannedRevisionView | None) -> Iterator[str]:
    """Yield the lines of a job. It has none if it is unchanged, or only gets files that are not its code."""
    is_affected = job["next_tick"] or job["window"] or job["code"]  # also by the settings of its project
    if job["effect"] == "unchanged" and not is_affected:
        return
    details = list(_details(job, revision))
    if details or is_affected or not _keeps_code_with_new_files(job):
        yield f"{MARKS.get(job['effect'], ' ')} {job['name']}{_ticks(job['next_tick'])}"
        yield from details


def _details(job: api.PlannedJobView, revision: api.PlannedRevisionView | None) -> Iterator[str]:
    # The code says what new files mean for the job, and their hashes would not.
    values = [one for one in job["changes"] if one["what"] not in job["texts"] and not _is_of_files(one)]
    yield from _values(values)
    for default in job.get("new_defaults", ()):  # 0.30.0 sends none
        yield f"    needs --accept-defaults: {plain(default['text'])}"
    if moved := job["window"]:
        yield f"    the window changes: tick {moved['tick']} will cover {moved['after']} instead of {moved['before']}"
    if job["renamed_to"]:
        yield f"    this job was renamed to {job['renamed_to']}: update its file, or it will run as a second job"
    if schedule := job["schedule"]:
        for note in schedule["notes"]:
            yield f"    {completed(plain(note))}"
    yield from _texts(job["texts"])
    yield from _outdated_models(job)
    yield from _past_ticks(job, revision)
    for text in job["warnings"]:
        yield f"    warning: {plain(text)}"


def _is_of_files(change: api.PlannedValueView) -> bool:
    """Return whether a change is that of a file, or counts further ones."""
    return change["what"] == "files" or change["what"].startswith(_FILE)


def _keeps_code_with_new_files(job: api.PlannedJobView) -> bool:
    return job["keeps_code"] and any(map(_is_of_files, job["changes"]))


def _outdated_models(job: api.PlannedJobView) -> Iterator[str]:
    names = [model["id"].split(".", 2)[-1] for model in job["outdated_models"]]
    if names:
        yield plain(f"    incremental models that keep their old rows until a full refresh: {', '.join(names)}")


def _texts(texts: Mapping[str, str]) -> Iterator[str]:
    for name, text in texts.items():
        lines = text.splitlines()
        lines = lines[2:] if text.startswith("---") else lines  # the names of the two sides
        yield f"    {plain(name)}"
        for line in lines[:DIFF_LINES]:
            yield f"      {line}"
        if len(lines) > DIFF_LINES:
            yield f"      ... {count(len(lines) - DIFF_LINES, 'more line')}, see -o json"


def _past_ticks(job: api.PlannedJobView, revision: api.PlannedRevisionView | None) -> Iterator[str]:
    """Yield the lines that say how the code of a job changes, which ticks keep their data, and which become stale."""
    code = job["code"]
    for line in code["lines"] if code else ():
        yield f"    {completed(plain(line))}"
    has_own_repair = code is not None and code["after"] is not None
    kept = job["ticks_with_data"]
    if kept and not job["keeps_code"] and not has_own_repair:
        yield f"    {count(kept, 'past run')} wrote data; if that data is wrong, bump `revision` to mark it stale"
    if revision is not None:
        below = f", and {count(revision['ticks_below'], 'run')} of {count(revision['jobs_below'], 'downstream job')}"
        own = f"    invalidates {count(revision['ticks'], 'past run')} of {job['name']}"
        yield own + below if revision["jobs_below"] else own
        if revision["command"]:
            yield f"    after you apply: {completed(plain(revision['command']))}"


def _values(changes: Sequence[api.PlannedValueView]) -> Iterator[str]:
    for change in changes:
        yield f"    {plain(change['what'])}: {_short(change['before'])} -> {_short(change['after'])}"


def _short(value: object) -> str:
    return "-" if value is None else shortened(formatting.inline_json(value))


def _ticks(tick: api.NextTickChangeView | None) -> str:
    if tick is None or tick["before"] is tick["after"] is None:  # it runs after another job, or has ended
        return ""
    before = formatting.tick(tick["before"] or "none", tick["before_data"])
    after = formatting.tick(tick["after"] or "none", tick["after_data"])
    change = after if before in ("none", after) else f"{before} -> {after}"
    return f", {worded('next tick')} {change}"


# -- job apply --prune -------------------------------------------------------------------------------------------------


def confirm_deletions(
    client: api.Client, selection: Selection, removed: RemovedJobs, *, yes: bool
) -> dict[str, list[str]]:
    """Return the applied jobs to delete, by namespace, once the user has agreed. Nothing has been changed before.

    yes: the user has agreed with --yes.
    """
    _refuse_unread(selection.folder)
    if not yes and not sys.stdin.isatty():
        fail("--prune requires --yes when there is no terminal; preview the deletions with `job plan --prune`", USAGE)
    missing = removed.missing()
    _refuse_unread(selection.folder)  # that may have searched further folders
    for namespace, names in missing.items():
        formatting.note(f"not in the {namespace} namespace's folder: {', '.join(names)}")
    number = sum(map(len, missing.values()))
    if yes or not number:
        return missing
    between = _between_jobs(client, selection.folder.valid_project.name, [], missing)
    _warn(between["warnings"])
    _warn(one["note"] for one in unused_state_in([between]))
    if not click.confirm(f"Apply the folder and delete {count(number, 'job')}?", err=True):
        fail("nothing was applied or deleted", RUN_FAILED)
    return missing


def _refuse_unread(folder: Folder) -> None:
    if folder.unread:
        fail(f"cannot read {folder.shown(folder.unread[0])}, so prime cannot tell which jobs were removed", REFUSED)


def told(deleted: Sequence[str]) -> str:
    """Return the end of the message about an apply that has deleted jobs."""
    return f"; deleted {count(len(deleted), 'job')}: {listed(deleted)}" if deleted else ""
