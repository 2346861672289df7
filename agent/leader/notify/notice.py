"""What a notification says, whatever its channel. docs/reference/notifications.md has the formats."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import quote

import msgspec

from agent.jobspec.data_windows import DataDays
from agent.jobspec.render.notifications import NotificationAddress, NotificationTarget
from agent.runtable.rows.messages import display_text
from agent.runtable.rows.notification_rows import PROBLEM_GONE, TRIGGER_KINDS, Event, EventKind, NamedJobs, ProblemFacts
from agent.runtable.views.tick_names import replay_command
from agent.util.text import NAMES_MAX, printable
from agent.util.timestamps import timestamp

LABEL_CHARACTERS: Final = 100  # of a severity and a team, as they are sent
_TEXTS: Final = {
    EventKind.FAILURE: "has failed",
    EventKind.SUCCESS: "has succeeded",
    EventKind.RETRY: "will be tried again",
    EventKind.SLA_MISS: "is late",
    EventKind.REPLAY: "is replayed",
    EventKind.RESOLVED: "has succeeded after it had failed",
}


@dataclass(frozen=True, slots=True)
class Batch:
    """The batch that an event is about: its number of ticks, and the data of all of them."""

    ticks: int
    data: DataDays


@dataclass(frozen=True, slots=True)
class Cause:
    """Why an event has happened, beyond what the run table knows.

    Attributes:
        error: the masked last line of the failed attempt, which may be that of an upstream job.
        exception: the Python exception that ended that attempt; "" = none did.
        upstream: what holds up the run; "" = nothing. upstream_text: its display text, if it has one.
        data: the days of the data of its ticks; None = the job has no window.
        tables: the first of the `table_count` dbt models that a failed run affects, the failed ones first.
        approval: a sentence about the question that the run waits for, such as who may decide; "" = none.
        command: what runs the missed ticks of the event; "" = none is known.
        batch: the batch that its run executes. `data` is then only that of the last tick.
        run_name: the name of its own run; "" = none. It comes from params, so it must never identify an alert.
        event_file, event_key: the file or the key of the event that started its own run; "" = none.
    """

    error: str = ""
    upstream: str = ""
    data: DataDays | None = None
    tables: tuple[str, ...] = ()
    table_count: int = 0
    approval: str = ""
    command: str = ""
    exception: str = ""
    upstream_text: str = ""
    batch: Batch | None = None
    run_name: str = ""
    event_file: str = ""
    event_key: str = ""

    @property
    def error_line(self) -> str:
        """The error that a message for people shows."""
        return self.exception or self.error


NO_CAUSE: Final = Cause()


@dataclass(frozen=True, slots=True)
class Notice:
    """An event on its way to one endpoint. link: its page in the console, "" = there is none.

    is_for_people: it comes from `for_people`, and names each family once.
    """

    event: Event
    rule: NotificationTarget
    address: NotificationAddress = field(repr=False)
    link: str
    cause: Cause
    is_for_people: bool = False


def for_people(notice: Notice) -> Notice:
    """Return a notice with the wording of the terminal and the web UI, for Slack and the body of an email.

    Everything else keeps the released wording, because programs and mail filters match it.
    """
    event = notice.event
    facts = event.problem
    if facts is not None:
        facts = msgspec.structs.replace(facts, why=facts.why_text or facts.why)
    return replace(
        notice,
        event=msgspec.structs.replace(event, message=display_text(event), problem=facts),
        cause=replace(notice.cause, upstream=notice.cause.upstream_text or notice.cause.upstream),
        is_for_people=True,
    )


def link_of(event: Event, public_url: str) -> str:
    """Return the page of the console for an event: the overview, its replay, its run with the log, or its job."""
    if not public_url:
        return ""
    console = f"{public_url.rstrip('/')}/ui"
    if event.problem is not None:
        return f"{console}/"
    if not event.run_id:
        return f"{console}/jobs/{quote(event.project, safe='')}/{quote(event.job, safe='')}"
    if event.kind is EventKind.REPLAY:
        return f"{console}/replays/{event.run_id}"
    log = f"{event.instance}/{event.attempt}" if event.kind is EventKind.RETRY else event.failed
    if event.kind is EventKind.APPROVAL:
        return f"{console}/runs/{event.run_id}?question={quote(event.instance)}"
    return f"{console}/runs/{event.run_id}" + (f"?instance={quote(log)}" if log else "")


def described(notice: Notice) -> dict[str, object]:
    """Return an event as JSON for a webhook. Fields may be added, but never removed or given another meaning."""
    event = notice.event
    rule = notice.rule
    link = notice.link
    cause = notice.cause
    return {
        "id": event.id,
        "event": str(event.kind),
        "at": timestamp(event.at_ms),
        "project": event.project,
        "namespace": event.namespace,
        "job": event.job,
        "run": event.run_id or None,
        "scheduled_at": timestamp(event.scheduled_at_ms),
        "data": msgspec.to_builtins(cause.data),
        "batch": None if cause.batch is None else {**msgspec.to_builtins(cause.batch.data), "ticks": cause.batch.ticks},
        "state": event.state,
        "reason": event.reason or None,
        "instance": event.instance or None,
        "attempt": event.attempt or None,
        "message": event.message or None,
        "severity": rule.severity[:LABEL_CHARACTERS] or None,
        "team": rule.team[:LABEL_CHARACTERS] or None,
        "missed": _missed(event),
        "exit_code": event.exit_code,
        "failed_instance": event.failed or None,
        "item": json.loads(event.item) if event.item else None,
        "url": link or None,
        "error": cause.error or None,
        "exception": cause.exception or None,
        "upstream": cause.upstream or None,
        **({"tables": cause.tables, "table_count": cause.table_count} if cause.tables else {}),
        **({"run_name": cause.run_name} if cause.run_name else {}),
        **({"event_file": cause.event_file} if cause.event_file else {}),
        **({"event_key": cause.event_key} if cause.event_key else {}),
        "problem": None if event.problem is None else _problem(event.problem),
    }


def _problem(facts: ProblemFacts) -> dict[str, object]:
    return {
        "key": facts.key,
        "kind": facts.kind,
        "why": facts.why,
        "ticks": facts.ticks,
        "jobs": facts.jobs,
        "job_count": facts.job_count,
        "blocked": facts.blocked,
        "blocked_count": facts.blocked_count,
        "command": facts.command or None,
        "advice": facts.advice,
    }


def _missed(event: Event) -> dict[str, object] | None:
    """Return the missed ticks of an event, and the command that runs them; None = it is about something else."""
    if not event.ticks:
        return None
    first_ms, last_ms = event.scheduled_at_ms, event.last_tick_ms
    return {
        "from": timestamp(first_ms),
        "to": timestamp(last_ms),
        "count": event.ticks,
        "replay": replay_command(f"{event.project}/{event.job}", first_ms, last_ms),
    }


def summary(notice: Notice) -> str:
    """Return what has happened, in one sentence."""
    event = notice.event
    cause = notice.cause
    if event.problem is not None:
        facts = event.problem
        jobs = _names(notice, facts.jobs[:NAMES_MAX], facts.grouped_jobs[:NAMES_MAX], facts.job_count)
        return _problem_summary(facts, jobs, cause.data, gone=event.state == PROBLEM_GONE)
    what = f"{event.project}/{event.job}"
    if cause.run_name:
        what += f" {json.dumps(cause.run_name, ensure_ascii=False)}"
    if event.instance:
        what += f" ({event.instance})"
    if cause.batch is not None:
        what += f" for {cause.batch.data.label} (a batch of {cause.batch.ticks} runs)"
    elif cause.data is not None and event.kind is not EventKind.REPLAY:
        what += f" for {cause.data.label}"
    if event.kind is EventKind.APPROVAL:
        return f"{what} is waiting for approval"
    if cause.upstream and event.kind is EventKind.FAILURE:
        return f"{what} did not start, because of {cause.upstream}"
    runs = f"{event.ticks} scheduled runs" if event.ticks > 1 else "a scheduled run"
    text = f"has missed {runs} ({event.reason})" if event.kind is EventKind.MISSED else _TEXTS[event.kind]
    if event.exit_code:
        text += f" {'with' if event.kind is EventKind.FAILURE else 'after'} exit code {event.exit_code}"
    if event.item:
        text += f" for the item {event.item}"
    text += f": {event.message}" if event.message else ""
    return f"{what} {text}" + (f"; it waits for {cause.upstream}" if cause.upstream else "")


def subject_of(notice: Notice) -> str:
    """Return `summary` as an email subject. People filter on subjects, so it has no run name or batch."""
    return summary(replace(notice, cause=replace(notice.cause, batch=None, run_name="")))


def _problem_summary(facts: ProblemFacts, jobs: str, data: DataDays | None, *, gone: bool) -> str:
    """Return a problem or a doubt in one sentence. `data` is that of its oldest tick.

    A problem also ends by a dismissal, so the sentence for its end does not claim that the data was loaded.
    """
    if facts.event is EventKind.STALE or facts.kind in TRIGGER_KINDS:
        return f"Resolved: {jobs} (was: {facts.why})" if gone else f"{jobs}: {facts.why}"
    if not facts.ticks:
        return f"Resolved: the schedule of {jobs} needs no more times" if gone else f"{jobs}: {facts.why}"

    when = timestamp(facts.since_ms) if data is None else data.label
    if facts.ticks > 1:
        when = f"{facts.ticks} runs, oldest {when}"
    subject = f"{jobs} ({when})"
    if facts.kind == EventKind.DOUBTFUL:
        return f"Resolved: {subject} is no longer listed as doubtful" if gone else f"{subject} is doubtful: {facts.why}"
    if gone:
        return f"Resolved: nothing is left to repair for {subject}"
    return f"{subject} {facts.kind.replace('_', ' ')}: {facts.why}"


def _names(notice: Notice, paths: Sequence[str], groups: Sequence[NamedJobs], count: int) -> str:
    """Return the first of `count` jobs. People see a family once, as in `shop/load (10 keys)`."""
    if not (notice.is_for_people and groups):
        return _with_rest(paths, count - len(paths))
    names = [f"{group.path} ({group.keys})" if group.keys else group.path for group in groups]
    return _with_rest(names, count - sum(group.count for group in groups))


def _with_rest(names: Sequence[str], rest: int) -> str:
    return ", ".join(names) + (f" and {rest} more" if rest > 0 else "")


def explanation(notice: Notice) -> list[str]:
    """Return the lines below the summary: the error, and for a problem what it blocks and what repairs it."""
    event = notice.event
    cause = notice.cause
    facts = notice.event.problem
    if facts is not None and event.state == PROBLEM_GONE:
        return []
    if event.kind is EventKind.APPROVAL:
        return _question(notice)
    lines = [f"error: {cause.error_line}"] if cause.error_line else []
    lines += [f"file: {printable(cause.event_file)}"] if cause.event_file else []
    lines += [f"event: {printable(cause.event_key)}"] if cause.event_key else []
    lines += [cause.approval] if cause.approval else []
    lines += [f"tables: {_with_rest(cause.tables, cause.table_count - len(cause.tables))}"] if cause.tables else []
    if facts is not None:
        effect = "affects" if event.kind is EventKind.STALE else "blocks"
        blocked = _names(notice, facts.blocked, facts.grouped_blocked, facts.blocked_count)
        lines += [f"{effect}: {blocked}"] if blocked else []
        lines += [repair_line(facts)] if facts.command else []
        lines += [f"note: {advice}" for advice in facts.advice]
    return lines


def repair_line(facts: ProblemFacts) -> str:
    """Return the line of `explanation` that contains the command."""
    return f"repair: {facts.command}"


def _question(notice: Notice) -> list[str]:
    """Return a question and how to answer it. It is quoted, so that none of its lines looks like one of prime."""
    event = notice.event
    where = "the link below" if notice.link else f"the run in the web UI, or run `prime run show {event.run_id}`"
    quoted = (f"> {line}" for line in event.message.splitlines())
    return [*quoted, "", *filter(None, [notice.cause.approval]), f"To approve or reject, open {where}.", ""]


def details_of(notice: Notice) -> list[str]:
    """Return the run, the times and the labels of an event."""
    event = notice.event
    rule = notice.rule
    missed = _missed(event)
    details = [f"run {event.run_id}"] if event.run_id else []
    if event.problem is None:
        details += [f"scheduled at {timestamp(event.scheduled_at_ms)}"]
    if missed is not None:
        details += [f"last at {missed['to']}", f"to run them: {notice.cause.command or missed['replay']}"]
    details += [f"severity {rule.severity}"] if rule.severity else []
    details += [f"team {rule.team}"] if rule.team else []
    return details
