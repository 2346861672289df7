"""`prime problems`: what is wrong and what repairs it, and the dismissal of ticks that need no repair."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, cast
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import click

from agent.cli.commands import outdated_models
from agent.cli.commands.days import note_period, one_day_option, period_options, take_period, zones_of_choice
from agent.cli.commands.job_choice import as_query, choice_options, repair_all_command, take_choice
from agent.cli.common import (
    RUN_FAILED,
    USAGE,
    count,
    fail,
    format_option,
    job_of,
    limit_option,
    online,
    project_name,
    show_applied,
)
from agent.cli.completion import applied_jobs
from agent.cli.families import members_of, partitions_option
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import TIME, period_of_ticks
from agent.cli.terminal import formatting, job_groups
from agent.cli.terminal.suggestions import completed
from agent.util.table_names import short_name
from agent.util.text import listed as first_of
from agent.util.wording import worded

if TYPE_CHECKING:
    from agent.cli import api

    Group = api.ProblemGroupView | api.StaleGroupView
    OfJob = (
        api.JobTicksView
        | api.JobGroup
        | api.DeadlineView
        | api.FailedCallbackView
        | api.StaleGroupView
        | api.FailedEventView
        | api.FailingJobView
        | api.UndeliveredAlertView
        | api.EndingScheduleView
        | api.DoubtfulTickView
        | api.UncoveredView
    )

NAMES_MAX: Final = 4  # jobs in one line
DISMISSED_MAX: Final = 10  # rows, if the jobs include families
DEADLINES_MAX: Final = 3
UNREAD_S: Final = 5.0  # for how long it asks again while causes are being read
READ_S: Final = 60.0  # a dismissal of a group waits for its causes
_HAPPENED: Final = {
    "failed": "failed",
    "cancelled": "not finished",
    "missed": "missed",
    "upstream_failed": "did not run",
    "overdue": "overdue",
    "blocked": "blocked",
    "repairing": "being repaired",
    "unfinished": "not done yet",
}


@click.group(cls=LazyGroup, invoke_without_command=True)
@click.option("-p", "--project", help="Filter by project.")
@click.option(
    "--job",
    "jobs",
    multiple=True,
    shell_complete=applied_jobs,
    help="Filter by job or pattern, including problems that block it. Can be repeated.",
    metavar="JOB",
)
@choice_options
@period_options
@one_day_option
@click.option("--problem", help="Show one problem with all its jobs.", metavar="ID")
@limit_option("-L", default=10, maximum=200)
@click.option(
    "--check",
    is_flag=True,
    help="Exit with code 1 if a day is missing, an event or continuous job failed, or a schedule ran out of times.",
)
@click.option("--strict", is_flag=True, help="Exit with code 1 if anything is listed.")
@format_option
@click.pass_context
def problems(context: click.Context, /, *, check: bool, strict: bool, **selection: Any) -> None:
    """Show missing and stale days, their causes, what they block, and how to repair them.

    Also shows gaps that no run covered, unusually low row counts, out-of-date dbt models, failed event and callback
    runs, held jobs, failing watchers and continuous jobs, and schedules that are running out of times.
    """
    if context.invoked_subcommand is not None:
        given = [name for name in selection if name != "limit" and selection[name]]
        if given or check or strict:
            fail(f"put the options after `{context.invoked_subcommand}`", USAGE)
    else:
        context.invoke(_list, selection=selection, check=check, strict=strict)


@online
def _list(client: api.Client, selection: dict[str, Any], *, check: bool, strict: bool) -> None:
    choice = take_choice(selection)
    period = take_period(selection, zones_of_choice(client, selection["project"], choice))
    asked = {"project": selection["project"], **choice, **period}
    if choice.keys() - {"namespace"} == {"jobs"} and len(choice["jobs"]) == 1 and "*" not in choice["jobs"][0]:
        project, _, selection["job"] = choice.pop("jobs")[0].rpartition("/")  # without a project, of any
        selection["project"] = project or selection["project"]
    note_period(period)
    response = listed(client, selection | as_query(choice) | period)
    formatting.output(response, lambda _: show(response, whole=selection["problem"] is not None))
    if response["offers_repair_all"] and not formatting.wants_document():
        click.echo()
        for command in _commands_for_all(response, asked):
            formatting.advice(f"repair all   {command}")
    if cause := response["backup_failure"]:
        formatting.note(f"note: backups are failing ({cause}); run `prime cluster status` to see the error")
    _note_old_defaults(response)
    findings = response["findings"]
    fails_check = any(finding["fails_check"] for finding in findings)
    if strict and findings:
        raise SystemExit(RUN_FAILED)
    if check and fails_check:
        raise SystemExit(RUN_FAILED)


def _note_old_defaults(response: api.ProblemsAnswer) -> None:
    if number := response.get("old_defaults_count"):  # 0.30.0 does not send it
        paths = response["old_defaults"]
        jobs = ", ".join(paths) + (f" and {number - len(paths)} more" if number > len(paths) else "")
        cure = "`prime job apply` lists what would change, and `--accept-defaults` applies it"
        formatting.note(f"note: these jobs keep an earlier release's defaults: {jobs}; {cure}")


def listed(client: api.Client, query: dict[str, Any]) -> api.ProblemsAnswer:
    """Return the newest problems of some jobs and days. It waits a few seconds for causes that are not read yet."""
    until_s = time.monotonic() + UNREAD_S
    response = client.get(("problems",), consistent=True, **query)
    while response["unread"] and time.monotonic() < until_s:  # each request waits for more causes
        response = client.get(("problems",), **query)
    return response


def _commands_for_all(response: api.ProblemsAnswer, asked: dict[str, Any]) -> list[str]:
    """Return `prime repair --all` for the jobs and days that were asked for.

    Within the folder of a project, a repair is only for that project. Each other one then gets a command of its own.
    """
    if "jobs" in asked:  # the list also has the problems that hold these jobs up
        return [repair_all_command(asked | {"upstream": True})]
    here, _job = job_of("")
    if asked["project"] or not here:
        return [repair_all_command(asked)]
    entries: list[OfJob | api.OutdatedModelView | api.UncoveredView] = []
    for problem in response["problems"]:
        entries += problem["roots"]
    for stale in response["stale"]:
        entries += stale["ticks"]
    entries += [*response["doubtful_ticks"], *response["outdated_models"], *response["uncovered"]]
    projects = sorted({entry["project"] for entry in entries})
    return [repair_all_command(asked | {"project": None if name == here else name}) for name in projects]


def show_unrepairable(response: api.ProblemsAnswer) -> None:
    """Print the problems that have no tick to repair, each with its own command."""
    lines = list(_without_ticks(response, _Names(with_project=True)))
    if lines:
        click.echo("\n".join(["", "a repair cannot fix these:", *lines]))


def _without_ticks(response: api.ProblemsAnswer, names: _Names) -> Iterator[str]:
    """Yield a paragraph for each problem that has no tick."""
    if exposed := response.get("exposed_keys"):  # 0.30.0 does not send it
        yield from ("", exposed)
    for deadlock in response["deadlocks"]:
        yield from ("", f"{first_of(deadlock['jobs'], NAMES_MAX)}: {deadlock['why']}")
        yield from (_line("note", advice) for advice in deadlock["advice"])
    for failing in response["failing_jobs"]:
        yield from ("", *_failing_job(failing, names))
    for event in response["failed_events"]:
        yield from ("", *_event(event, names))
    for job, number in Counter(f"{one['project']}/{one['job']}" for one in response["failed_events"]).items():
        if number > 1:
            yield from ("", f"to retry all failed events of {job}: {completed(f'prime run retry {job} --events')}")
    for callback in response["failed_callbacks"]:
        yield from ("", *_callback(callback, names))
    for alerts in response.get("undelivered_alerts", []):  # 0.30.0 does not send it
        yield from ("", *_undelivered(alerts, names))
    for ending in response["ending_schedules"]:
        yield from ("", f"{names.one(ending)}: {ending['why']}", _line("note", ending["advice"]))


def show(response: api.ProblemsAnswer, *, whole: bool) -> None:
    """Print a report. whole: it is about one problem, whose jobs are all listed."""
    lines = [] if whole else [summary(response)]
    grouped = response["grouped_stale"]
    if grouped and (sys.stdout.isatty() or any(entry["grouped_roots"] for entry in grouped)):
        response = _with_grouped_revisions(response)
    entries = [entry for group in response["problems"] for entry in (*group["roots"], *group["blocks"])]
    entries += [entry for group in response["stale"] for entry in group["ticks"]]
    names = _Names(with_project=len({entry["project"] for entry in entries}) > 1)
    lines += _groups_and_models(response, names, whole=whole)
    events = response["failed_events"]
    ending = response["ending_schedules"]
    doubts = response["grouped_doubtful"] or response["doubtful_ticks"]
    callbacks = response["failed_callbacks"]
    uncovered = response["grouped_uncovered"] or response["uncovered"]
    failing = response["failing_jobs"]
    everything: list[OfJob] = [*entries, *failing, *events, *ending, *doubts, *callbacks, *uncovered]
    everything += response.get("undelivered_alerts", [])
    names = _Names(with_project=len({entry["project"] for entry in everything}) > 1)
    for entry in uncovered:
        lines += ["", *_gaps(entry, names)]
    for doubt in doubts:
        lines += ["", *_doubt(doubt, names)]
    lines += _without_ticks(response, names)
    click.echo("\n".join(lines).strip("\n"))
    if whole:
        click.echo()
        _table(entries)
        every = sum(group["root_jobs"] + group["blocked_jobs"] for group in response["problems"])
        if more := every + sum(group["stale_jobs"] for group in response["stale"]) - len(entries):
            formatting.note(f"{count(more, 'more job')} not shown")
    # The paragraphs of dbt models name their own rest.
    left_out = sum(finding["left_out"] for finding in response["findings"] if finding["kind"] != "outdated_models")
    left_out -= _job_count(doubts) - len(response["doubtful_ticks"])
    left_out -= _job_count(uncovered) - len(response["uncovered"])
    if left_out:
        formatting.note(f"\n{count(left_out, 'more problem')} not shown; use --limit, --project, --namespace or --job")
    if response["unread"]:
        formatting.note(f"\nthe causes of {count(response['unread'], 'run')} are still being read; try again soon")
    show_applied(response)


def _job_count(entries: Sequence[api.DoubtfulTickView | api.UncoveredView]) -> int:
    """Return how many entries these would be without the grouping of families."""
    return sum(len(entry["members"]) or 1 for entry in entries)


def _keys(entry: api.DoubtfulTickView | api.UncoveredView) -> Iterator[str]:
    if keys := [job.removeprefix(f"{entry['job']}.") for job in entry["members"]]:
        yield _line("keys", first_of(keys, NAMES_MAX))


def _with_grouped_revisions(response: api.ProblemsAnswer) -> api.ProblemsAnswer:
    """Return the report with one stale entry for each deployment or family, instead of one for each job."""
    grouped = response["grouped_stale"]
    left_out = response["grouped_stale_count"] - len(grouped)
    findings: list[api.FindingView] = [
        {**finding, "left_out": left_out} if finding["kind"] == "stale" else finding for finding in response["findings"]
    ]
    return {**response, "stale": grouped, "findings": findings}


def _groups_and_models(response: api.ProblemsAnswer, names: _Names, *, whole: bool) -> Iterator[str]:
    """Yield a paragraph for each cause. Days that only wait for the refresh of dbt models stand with these models."""
    models = [] if whole else response["outdated_models"]
    effects: dict[str, list[str]] = {model["command"]: [] for model in models if model["refreshable"]}
    for problem in response["problems"]:
        only_waits = problem["kind"] == "blocked" and not problem["deadlines"]
        if only_waits and problem["first_command"] in effects:
            jobs = names.some([*problem["roots"], *problem["blocks"]], problem["root_jobs"] + problem["blocked_jobs"])
            line = _line("blocks", f"{jobs} ({_period(problem)}); id {problem['id']}")
            effects[problem["first_command"]].append(line)
        else:
            yield from ("", *_problem(problem, names))
    for stale in response["stale"]:
        if not stale["revision"] and stale["first_command"] in effects:
            jobs = names.some(stale["ticks"], stale["stale_jobs"])
            line = _line("stale", f"{jobs} ({_stale_period(stale)}); id {stale['id']}")
            effects[stale["first_command"]].append(line)
        else:
            yield from ("", *_stale(stale, names, response["problems"]))
    yield from outdated_models.lines_of(response, effects)


class _Names:
    """The names of jobs. They have their project in front if the output has several projects."""

    def __init__(self, *, with_project: bool) -> None:
        self.with_project = with_project

    def one(self, entry: OfJob) -> str:
        return formatting.cell(f"{entry['project']}/{entry['job']}" if self.with_project else entry["job"])

    def grouped(self, groups: Sequence[api.JobGroup] | None, number: int = 0) -> str:
        """Return the first of a number of names with each family once, or "" if the agent has merged none."""
        if not groups:
            return ""
        return job_groups.names_of(groups[:NAMES_MAX], number, "" if self.with_project else groups[0]["project"])

    def some(self, entries: Sequence[api.JobTicksView], number: int, roots: Sequence[api.JobTicksView] = ()) -> str:
        """Return the first of a number of names. roots: entries with other ticks, perhaps of the same jobs."""
        own = {*map(self.one, roots)}
        first = map(self.one, entries[:NAMES_MAX])
        shown = [f"other runs of {name}" if name in own else name for name in first]
        return ", ".join(shown) + (f" and {number - len(shown)} more" if number > len(shown) else "")


def _unit(entries: Sequence[api.JobTicksView], number: int) -> str:
    """Return the word in which a number of ticks is counted: `day` if the entries show that each is one, else `run`."""
    are_all_listed = sum(entry["count"] for entry in entries) >= number
    return "day" if are_all_listed and all(map(_is_daily, entries)) else "run"


def _is_daily(entry: api.JobTicksView) -> bool:
    """Return whether each tick of an entry has the data of one whole day."""
    data = entry["data"]
    if not data or ":" in data["label"]:  # the label of a shorter window has its hour
        return False
    of_data = datetime.fromisoformat(data["to"]) - datetime.fromisoformat(data["from"])
    of_ticks = datetime.fromisoformat(entry["last"]) - datetime.fromisoformat(entry["first"])
    return abs(of_data - of_ticks) <= timedelta(hours=1) and entry["count"] <= of_data.days + 1


def _period(problem: api.ProblemGroupView) -> str:
    """Return the day of a problem, or how many days or runs it has and since when."""
    roots = problem["roots"]
    number = problem["root_ticks"]
    days = {formatting.day(root) or when(root["last"]) for root in roots}
    if number == len(roots) and len(days) == 1:
        return days.pop()
    oldest = _first_day(problem) or when(problem["since"])
    if problem["root_jobs"] > 1:  # they need not all have begun then
        return f"{count(number, 'run')}, oldest {oldest}"
    return f"{count(number, _unit(roots, number))} since {oldest}"


def summary(response: api.ProblemsAnswer) -> str:
    """Return the first line, with the totals."""
    parts = [_missing_total(response)]
    for finding in response["findings"]:
        if finding["kind"] in {"missing", "notes"} or not finding["count"]:  # notes go to stderr
            continue
        parts.append(_stale_total(response) if finding["kind"] == "stale" else finding["words"])
    if sys.stdout.isatty() and not response["open_ticks"]:
        parts = parts[1:] or parts  # bad news should not begin like good news
    if asking := response["asking_runs"]:
        parts.append(f"{count(asking, 'run')} {formatting.ASKING}, see `prime approval list`")
    return "; ".join(parts)


def _missing_total(response: api.ProblemsAnswer) -> str:
    """Return the number of missing ticks, as days or runs like the entries below it."""
    if not response["open_ticks"]:
        return worded("no missing ticks")
    entries = [entry for group in response["problems"] for entry in (*group["roots"], *group["blocks"])]
    ticks = count(response["open_ticks"], f"missing {_unit(entries, response['open_ticks'])}")
    jobs = count(response.get("grouped_open_jobs", response["open_jobs"]), "job")  # 0.30.0 does not send it
    return f"{count(response['problem_count'], 'problem')}: {ticks} in {jobs}"


def _stale_total(response: api.ProblemsAnswer) -> str:
    """Return the number of stale ticks, as days or runs like the entries below it."""
    entries = [entry for group in response["stale"] for entry in group["ticks"]]
    unit = _unit(entries, response["stale_ticks"])
    total = count(response["stale_ticks"], f"stale {unit}")
    jobs = response.get("grouped_stale_jobs", response["stale_jobs"])  # 0.30.0 does not send it
    is_sum_of_days = unit == "day" and jobs > 1
    return f"{total} in {jobs} jobs" if is_sum_of_days else total


def _problem(problem: api.ProblemGroupView, names: _Names) -> Iterator[str]:
    first = problem["roots"][0]
    alone = problem["root_jobs"] == 1
    subject = names.one(first) if alone else _roots_of(problem, names)
    yield headline(f"{subject} ({_period(problem)})", problem["kind"], _why(problem))
    if error := formatting.error_line(problem):
        yield f"  {formatting.cell(error)}"
    if not alone:
        roots = names.grouped(problem["grouped_roots"], problem["root_jobs"])
        yield _line("jobs", roots or names.some(problem["roots"], problem["root_jobs"]))
    if problem["blocks"]:
        blocked = names.grouped(problem["grouped_blocks"], problem["blocked_jobs"])
        yield _line("blocks", blocked or names.some(problem["blocks"], problem["blocked_jobs"], problem["roots"]))
    yield from _models(problem)
    yield from _tables(problem, "" if names.with_project else first["project"])
    for deadline in problem["deadlines"][:DEADLINES_MAX]:
        due = f"{'was' if deadline['passed'] else 'is'} due {when(deadline['due'])}"
        subject = " ".join(filter(None, (names.one(deadline), formatting.day(deadline), due)))
        yield _line("deadline", "; ".join(filter(None, (subject, expected(deadline)))))
    if problem["deadline_count"] > DEADLINES_MAX:
        yield _line("", f"and {count(problem['deadline_count'] - DEADLINES_MAX, 'more deadline')}")
    if not problem["deadlines"] and not problem["command"] and expected(first):
        yield _line("expected", f"{names.one(first)} {expected(first)}")
    if changed := [root for root in problem["roots"] if root["changed"]]:
        yield _line("changed", f"{names.some(changed, len(changed))} since the failure; a repair uses the new version")
    if first["run"] and problem["kind"] in ("failed", "overdue", "unfinished"):
        yield _line("look", f"prime run {'logs' if problem['output'] else 'explain'} {first['run']}")
    if problem["command"]:
        yield from _repair(problem)
    yield from (_line("note", formatting.cell(text)) for text in problem["advice"])
    if problem["id"] not in problem["command"]:
        yield _line("id", problem["id"])


def _roots_of(problem: api.ProblemGroupView, names: _Names) -> str:
    """Return the number of jobs at the root of a problem, or the name of their family if they all belong to one."""
    number = problem.get("grouped_root_jobs", problem["root_jobs"])  # 0.30.0 does not send it
    return names.one(problem["grouped_roots"][0]) if number == 1 else count(number, "job")


def _stale_period(stale: api.StaleGroupView) -> str:
    """Return the first and the last stale day. Jobs without a window have only a number of runs."""
    data = stale["data"]
    return data["label"] if data else count(stale["stale_ticks"], "run")


def _stale(stale: api.StaleGroupView, names: _Names, problems: Sequence[api.ProblemGroupView]) -> Iterator[str]:
    revised = stale["revised_job_count"]
    families = names.grouped(stale["grouped_roots"], revised)
    if revised > 1 and families:
        why = f"written before the new revision of {families}"
    elif revised > 1:
        why = f"written before the new revisions of {revised} jobs"
    elif stale["revision"]:
        why = f"written before revision {stale['revision']} of {names.one(stale)}"
    elif stale["lookback"]:
        why = f"{families or names.one(stale)} reloads these days (lookback)"
    elif stale.get("failed_run"):
        why = f"a manual run of {families or names.one(stale)} did not finish, and may have left partial data"
    elif stale["forgotten_key"]:
        why = f"{families or names.one(stale)} read a partition key that was later forgotten"
    else:
        why = f"the input from {families or names.one(stale)} was rerun or marked as failed afterwards"
    alone = stale["stale_jobs"] == 1
    number = stale["stale_jobs"]
    jobs = names.grouped(stale["grouped_jobs"], number) or names.some(stale["ticks"], number)
    subject = jobs if alone else count(stale["stale_jobs"], "job")
    yield headline(f"{subject} ({_stale_period(stale)})", "stale", why)
    if revised > 1 and not families:
        more = f" and {revised - NAMES_MAX} more" if revised > NAMES_MAX else ""
        yield _line("revised", formatting.cell(", ".join(stale["revised_jobs"][:NAMES_MAX])) + more)
    if not alone:
        yield _line("jobs", jobs)
    yield from _tables(stale, "" if names.with_project else stale["project"])
    yield from _repair(stale)
    yield from (_line("note", text) for text in stale["advice"])
    roots = (root for problem in problems for root in problem["roots"] if names.one(root) == names.one(stale))
    if any(root["first"] <= ticks["last"] for root in roots for ticks in stale["ticks"]):
        yield _line("", f"repair {names.one(stale)}'s problem first, because it may block these days")


def _gaps(entry: api.UncoveredView, names: _Names) -> Iterator[str]:
    """Yield the lines about the time that no run of a job has covered, for one cause."""
    gaps = formatting.coloured(f"has {count(entry['gap_count'], 'gap')}", "yellow")
    yield f"{names.one(entry)} ({entry['data']['label']}) {gaps}: {formatting.cell(entry['why'])}"
    yield from _keys(entry)
    newest = entry["gaps"][-1]
    yield _line("newest", f"{_on_clock(newest['start'], entry['zone'])} to {_on_clock(newest['end'], entry['zone'])}")
    readers = [path.removeprefix(f"{entry['project']}/") for path in entry["readers"]]
    if readers:
        yield _line("read by", formatting.cell(first_of(readers, NAMES_MAX)))
    if entry["command"]:
        yield _line("load", entry["command"])
    for text in entry["advice"]:
        yield _line("note", formatting.cell(text))
    if entry["command"]:  # a schedule that leaves gaps would leave the next one after a dismissal
        yield _line("dismiss", entry["dismiss_command"])


def _on_clock(text: str, zone: str) -> str:
    """Return a time as `Mon 2026-09-28 00:00` in a time zone, or in UTC if this machine does not know that zone."""
    at = datetime.fromisoformat(text)
    try:
        return f"{at.astimezone(ZoneInfo(zone)):%a %Y-%m-%d %H:%M}"
    except ZoneInfoNotFoundError, ValueError:
        return f"{at:%a %Y-%m-%d %H:%M} UTC"


def _doubt(doubt: api.DoubtfulTickView, names: _Names) -> Iterator[str]:
    """Yield the lines about a day with far fewer rows than usual, and its two remedies."""
    day = doubt["data"]["label"] if doubt["data"] else when(doubt["scheduled_at"])
    yield headline(f"{names.one(doubt)} ({day})", "doubtful", doubt["why"])
    yield from _keys(doubt)
    if doubt["command"]:
        yield _line("reload", doubt["command"])
    for text in doubt["advice"]:
        yield _line("note", text)
    yield _line("dismiss", doubt["dismiss_command"])


def _failing_job(job: api.FailingJobView, names: _Names) -> Iterator[str]:
    name = names.one({**job, "job": job["watcher_of"] or job["job"]})
    subject = f"the watcher of {name}" if job["watcher_of"] else name
    since = f"since {when(job['since'])}"
    waiting = "held" if job.get("held_run") else "due"  # 0.30.0 does not send it
    detail = f"{count(job['failures'], 'run') if job['run'] else waiting} {since}"
    yield headline(f"{subject} ({detail})", "failed" if job["run"] else "cannot start", job["why"])
    if error := job["exception"] or job["output"]:
        yield f"  {formatting.cell(error)}"
    yield _line("look", job["command"])
    if job["disabled"]:
        yield _line("enable", f"prime job enable {job['job']} -p {job['project']}")


def _event(event: api.FailedEventView, names: _Names) -> Iterator[str]:
    key = event["partition_key"]
    what = f"partition {key}" if key else event["event"]
    subject = f"{names.one(event)} ({formatting.cell(what)}, {when(event['received_at'])})"
    yield headline(subject, "failed", formatting.cause(event))
    if error := formatting.error_line(event):
        yield f"  {formatting.cell(error)}"
    if event["later_run"]:
        yield _line("note", _resend_note(event))
    yield _line("look", f"prime run {'logs' if event['output'] else 'explain'} {event['run']}")
    yield _line("retry", event["command"])
    yield _line("dismiss", f"prime problems dismiss --run {event['run']} --reason TEXT")


def _resend_note(event: api.FailedEventView) -> str:
    """Return the advice for a failed event whose file has been loaded since."""
    return (
        f"a later version of this file was loaded by run {event['later_run']}; "
        f"dismiss run {event['run']}, because a retry could load the file twice"
    )


def _undelivered(alerts: api.UndeliveredAlertView, names: _Names) -> Iterator[str]:
    what = f"{count(alerts['count'], 'alert')} not delivered to {formatting.cell(alerts['endpoint'])}"
    yield f"{names.one(alerts)}: {what} (since {when(alerts['since'])})"
    yield f"  {formatting.cell(alerts['error'])}"
    if not alerts["is_abandoned"]:
        yield _line("note", "prime keeps trying for a day; fix the endpoint or its secret")
    yield _line("resend", alerts["command"])


def _callback(callback: api.FailedCallbackView, names: _Names) -> Iterator[str]:
    subject = f"{callback['callback']} of {names.one(callback)} ({when(callback['failed_at'])})"
    yield headline(subject, "failed", formatting.cause(callback))
    if error := formatting.error_line(callback):
        yield f"  {formatting.cell(error)}"
    yield _line("look", callback["command"])
    yield _line("dismiss", f"prime problems dismiss {callback['project']}/{callback['job']} --callbacks --reason TEXT")


def _first_day(view: api.ProblemGroupView | api.JobTicksView) -> str:
    return (formatting.day(view) or "").partition("..")[0]


def _why(cause: api.ProblemGroupView | api.RootCauseView) -> str:
    why = str(cause.get("exclusion") or formatting.cause(cause))
    if cause.get("instances_differ"):
        return why
    failed = {"hook": cause["hook"], "step": cause["step"]}
    return "".join(f"{kind} {name}: " for kind, name in failed.items() if name) + why


def _models(problem: api.ProblemGroupView) -> Iterator[str]:
    models = problem["models"]
    failed = [one["id"] for one in models if one["result"] == "failed"]
    if failed := [*failed, *{test: None for one in models for test in one["failed_tests"]}]:
        yield _line("failed", formatting.cell(", ".join(failed[:NAMES_MAX])) + " and more" * (len(failed) > NAMES_MAX))


def _tables(group: Group, project: str) -> Iterator[str]:
    shown = [formatting.cell(short_name(name, project)) for name in group["tables"][:NAMES_MAX]]
    if shown:
        more = group["table_count"] - len(shown)
        yield _line("tables", ", ".join(shown) + (f" and {more} more" if more else ""))


def _repair(group: Group) -> Iterator[str]:
    if first_command := group["first_command"]:
        yield _line("first", formatting.cell(first_command))
    yield _line("repair", group["command"])
    if group["narrowed"]:
        yield _line("", f"this covers only the selected jobs; for all: `prime problems --problem {group['id']}`")


def _line(label: str, text: str) -> str:
    return f"  {label:<10}{completed(text)}"


def _table(entries: Sequence[api.JobTicksView]) -> None:
    rows = [
        (
            f"{one['project']}/{one['job']}",
            one["kind"],
            one["count"],
            one["first"],
            one["last"],
            one["run"],
            one["expected_end"],
            formatting.day(one),
        )
        for one in entries
    ]
    formatting.table(["JOB", "KIND", "TICKS", "FIRST", "LAST", "RUN", "EXPECTED END", "DATA"], rows)


def headline(subject: str, kind: str, why: str) -> str:
    """Return what has happened to some ticks, and why."""
    colour = "red" if kind == "failed" else "yellow"
    return f"{subject} {formatting.coloured(_HAPPENED.get(kind, kind), colour)}: {formatting.cell(why)}"


def when(text: str) -> str:
    """Return a time briefly: without the date if that is today, and without seconds if they are 0."""
    at = datetime.fromisoformat(text)
    clock = at.strftime("%H:%M:%SZ" if at.second else "%H:%MZ")
    return clock if at.date() == datetime.now(UTC).date() else f"{at.date()}T{clock}"


def expected(entry: api.JobTicksView | api.DeadlineView | api.OutlookView) -> str:
    """Return the expected end of a tick in words, "" if it has none. It is rounded up, so that a late end shows."""
    if entry["expected_end"] is None:
        return ""
    at = (datetime.fromisoformat(entry["expected_end"]) + timedelta(seconds=59.999)).replace(second=0, microsecond=0)
    return f"ends about {when(at.isoformat())}" + (" if repaired now" if entry["if_repaired"] else "")


def show_outlook(outlook: api.OutlookView | None) -> None:
    """Print the root cause and the expected end of a run, if it has them."""
    if outlook is None:
        return
    for root in outlook["roots"]:
        ticks = root["ticks"]
        period = formatting.day(ticks) or when(ticks["last"])
        if ticks["count"] > 1:
            unit = _unit([ticks], ticks["count"])
            period = f"{count(ticks['count'], unit)} since {_first_day(ticks) or when(ticks['first'])}"
        subject = f"{formatting.cell(ticks['job'])} ({period})"
        output = f": {formatting.cell(error)}" if (error := formatting.error_line(root)) else ""
        closed = "; it is not listed as missing, but has no data" if ticks["closed"] else ""
        formatting.sentence(f"root cause: {headline(subject, ticks['kind'], _why(root))}{output}{closed}")
    if outlook["root_count"] > len(outlook["roots"]):
        formatting.advice(f"and {count(outlook['root_count'] - len(outlook['roots']), 'more job')}: `prime problems`")
    first_commands = (root["first_command"] for root in outlook["roots"])
    for command in dict.fromkeys(filter(None, first_commands)):
        formatting.advice(f"first: {formatting.cell(command)}")
    for command in dict.fromkeys(root["command"] for root in outlook["roots"] if root["command"]):
        formatting.advice(f"repair: {command}")
    for text in dict.fromkeys(text for root in outlook["roots"] for text in root["advice"]):
        formatting.advice(f"note: {formatting.cell(text)}")
    if others := outlook["other_open_ticks"]:
        job = _Names(with_project=True).one(others)
        missing = count(others["count"], f"missing {_unit([others], others['count'])}")
        formatting.advice(f"this job has {missing}: `prime problems --job {job}`")
    if expected(outlook):
        click.echo(f"this run {expected(outlook)}")


@problems.command()
@click.argument("jobs", nargs=-1, metavar="[JOB...]", shell_complete=applied_jobs)
@click.option(
    "--problem",
    "ids",
    multiple=True,
    help="Dismiss this problem and anything blocked only by it. Repeatable.",
    metavar="ID",
)
@click.option("--namespace", help="Filter by namespace.")
@partitions_option
@period_options
@one_day_option
@click.option("--at", help="Only the run due at this time, or those due on this date.", type=TIME)
@click.option("--since", help="Only runs due from this time on: RFC 3339, a date, or an age (2d).", type=TIME)
@click.option("--until", help="Only runs due up to this time. A date includes that day.", type=TIME)
@click.option("--stale", is_flag=True, help="Dismiss the days that are stale because of these days.")
@click.option("--doubtful", is_flag=True, help="Accept these jobs' low row counts.")
@click.option("--uncovered", is_flag=True, help="Accept these jobs' gaps (periods that no run covered).")
@click.option("--run", "runs", multiple=True, help="A failed event-triggered run. Repeatable.", metavar="RUN")
@click.option("--events", is_flag=True, help="Dismiss these jobs' failed events instead of days.")
@click.option(
    "--model",
    "models",
    multiple=True,
    help="A dbt model in JOB that is out of date or built by older code. Repeatable.",
    metavar="[+]MODEL[+]",
)
@click.option("--callbacks", is_flag=True, help="Dismiss these DAGs' failed callbacks instead of days.")
@click.option("--reason", default="", help="Why no repair is needed, for the audit log.", metavar="TEXT")
@click.option("--dry-run", is_flag=True, help="Only show the days.")
@click.option("-p", "--project", help="Filter by project. Default: from the project file; with --problem, all.")
@format_option
@online
def dismiss(client: api.Client, jobs: Sequence[str], ids: Sequence[str], project: str | None, **options: Any) -> None:
    """Dismiss days that need no repair, by problem or by job and period. Also dismisses gaps and failed events.

    A dismissed day does not count as successful, so dependent runs keep waiting. A new result clears the dismissal.
    """
    if not options["reason"].strip() and not options["dry_run"]:
        fail("expected --reason TEXT to explain why no repair is needed", USAGE)
    if keys := options.pop("partitions"):
        jobs = [job["name"] for job in members_of(client, project_name(project), jobs, keys, options["namespace"])]
    period = period_of_ticks(options.pop("since"), options.pop("until"), options.pop("at"))
    chosen = {"jobs": jobs, "namespace": options["namespace"]}
    period |= take_period(options, zones_of_choice(client, project or job_of("")[0], chosen))
    if ids and (jobs or period):
        fail("expected either --problem ID, or jobs and a period; --project and --namespace narrow both", USAGE)
    if not any((ids, jobs, period, options["namespace"], options["runs"])):
        fail("expected --problem ID, --run RUN, jobs, --namespace or a period", USAGE)
    by_id = ids or (options["runs"] and not jobs)
    selection = {**({"problems": ids, "project": project} if by_id else _jobs(jobs, project)), **period}
    response = client.post(("problems", "dismiss"), cast("api.DismissBody", options | selection), read_s=READ_S)
    show = _show_dismissed_events if options["runs"] or options["events"] else _show_dismissed
    if options["callbacks"]:
        show = _show_dismissed_callbacks
    if options["uncovered"]:
        show = _show_dismissed_gaps
    if options["models"]:
        show = outdated_models.show_dismissed
    formatting.output(response, lambda _: show(response, dry_run=options["dry_run"]))


def _jobs(jobs: Sequence[str], project: str | None) -> dict[str, object]:
    named = [text.rpartition("/") for text in jobs]
    projects = {owner or project_name(project) for owner, _slash, _name in named} or {project_name(project)}
    if len(projects) > 1:
        fail(f"expected jobs of one project, got {', '.join(sorted(projects))}", USAGE)
    return {"project": projects.pop(), "jobs": [name for _owner, _slash, name in named]}


def _show_dismissed_events(response: api.DismissalView, *, dry_run: bool) -> None:
    click.echo(f"{'would dismiss' if dry_run else 'dismissed'} {count(len(response['runs']), 'failed event')}")


def _show_dismissed_callbacks(response: api.DismissalView, *, dry_run: bool) -> None:
    click.echo(f"{'would dismiss' if dry_run else 'dismissed'} {count(len(response['runs']), 'failed callback')}")


def _show_dismissed_gaps(response: api.DismissalView, *, dry_run: bool) -> None:
    entries = response["uncovered"]
    if not entries:
        click.echo("nothing was dismissed, because no such gap is listed; see `prime problems`")
        return
    rows = [(f"{one['project']}/{one['job']}", one["cause"], one["gap_count"], one["data"]["label"]) for one in entries]
    formatting.table(["JOB", "CAUSE", "GAPS", "DATA"], rows)
    click.echo(f"{'would dismiss' if dry_run else 'dismissed'} the gaps of {count(response['jobs'], 'job')}")


def _show_dismissed(response: api.DismissalView, *, dry_run: bool) -> None:
    if not response["ticks"]:
        click.echo(
            "nothing was dismissed, because no such day is listed; see `prime problems`. For a gap, add --uncovered"
        )
        return
    rows = [
        (f"{one['project']}/{one['job']}", one["kind"], one["count"], one["first"], one["last"], formatting.day(one))
        for one in response["dismissed"]
    ]
    if families := _Names(with_project=True).grouped(response["grouped_jobs"], response["jobs"]):
        click.echo(f"jobs: {families}")
        rows = rows[:DISMISSED_MAX]
    formatting.table(["JOB", "KIND", "TICKS", "FIRST", "LAST", "DATA"], rows)
    unit = _unit(response["dismissed"], response["ticks"])
    what = f"{count(response['ticks'], unit)} of {count(response['jobs'], 'job')}"
    cut = f" ({response['jobs'] - len(rows)} are not listed)" if response["jobs"] > len(rows) else ""
    click.echo(f"{'would dismiss' if dry_run else 'dismissed'} {what}{cut}")
    if response["unfinished"]:
        formatting.note(
            f"note: not finished yet: {count(response['unfinished'], 'run')}. They are listed again if they fail or "
            "are cancelled. To dismiss them permanently, stop any catch-up, cancel the runs, and dismiss again"
        )
    if response["still_blocked"]:
        ticks = count(response["still_blocked"], "run")
        formatting.note(f"note: still missing downstream: {ticks}; see `prime problems`")
