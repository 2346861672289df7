"""What an import prints: the differences from cron that remain, and the commands that switch and undo."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from itertools import product
from pathlib import Path
from typing import Final

from agent.cli.cron.hidden_failures import fails_when_skipped, hidden_failures
from agent.cli.cron.host import Cron, LocalAgent, crontab_program
from agent.cli.cron.jobs import Conversion, Job, looks_expandable
from agent.cli.cron.locks import fails_when_locked
from agent.cli.cron.project_file import Project
from agent.cli.cron.secrets import is_secret
from agent.jobspec.shell.parser import parse
from agent.jobspec.timing.cron import load_location
from agent.util.text import listed

BEFORE: Final = "before.cron"
AFTER: Final = "after.cron"
SECRETS: Final = "secrets.env"
MAIL_FORMAT: Final = """\
NOTIFY_MAIL is your mail server, as in smtp://USER:PASSWORD@HOST:587?from=ADDRESS.
For a local relay without TLS, enter smtp://localhost:25?from=ADDRESS&tls=no."""
_YEAR: Final = timedelta(days=366)
_AT_SECOND_10: Final = "sleep $(( (70 - $(date +%-S)) % 60 ))"  # both schedulers start their commands at second 0


def job_warnings(job: Job, now: datetime) -> Iterator[str]:
    """Yield what to know about one job before the switch."""
    yield from hidden_failures(job.command)
    if fails_when_skipped(job.command):
        yield (
            "the run fails whenever the test before `&&` is false; "
            "if that is not an error, write `if TEST; then COMMAND; fi` in prime.yaml"
        )
    if fails_when_locked(job.command):
        yield (
            "flock exits with 1 while the lock is held, which can fail the run; "
            "if that is not an error, move the rest of the line under the lock with `flock -E 0 -n FILE -c '...'`"
        )
    zone = job.settings.timezone
    for change, only_cron, only_prime in job.schedule.clock_differences(zone, now, now + _YEAR):
        yield (
            f"when the clocks change on {change.astimezone(load_location(zone)):%Y-%m-%d}, "
            f"prime {_runs(only_prime, zone)} where cron {_runs(only_cron, zone)}"
        )


def _runs(times: Sequence[datetime], zone: str) -> str:
    shown = [f"{time.astimezone(load_location(zone)):%H:%M %Z}" for time in times]
    return f"runs it at {listed(shown)}" if shown else "does not run it"


def general_warnings(jobs: Sequence[Job], project: Project, cron: Cron, agent: LocalAgent) -> Iterator[str]:
    """Yield what to know about all jobs before the switch."""
    variables = dict.fromkeys(variable for job in jobs for variable in job.entry.variables.items())
    if not project.channels:
        yield "prime will not alert you when a job fails; import with --notify CHANNEL, or add `notify` to prime.yaml"
    if any(job.entry.variables.get("MAILTO") and not job.mails_output for job in jobs):
        yield "this host has no sendmail, so MAILTO gets no mail; prime alerts on failures, and logs the output"
    starts = Counter(time for job in jobs for time in product(job.schedule.hours, job.schedule.minutes))
    (hour, minute), together = starts.most_common(1)[0]
    if together > agent.slots:
        yield (
            f"up to {together} jobs start at {hour:02}:{minute:02}, but the agent runs only {agent.slots} at once, "
            "and a run that waits too long fails as late; raise `slots` in its settings"
        )
    literal = (name for name, value in variables if looks_expandable(value) and not is_secret(name, value))
    for name in dict.fromkeys(literal):
        yield f"cron does not expand $ or ~ in the value of {name}, so the jobs do not either"
    for name in ("CRON_TZ", "TZ"):
        if any(job.entry.variables.get(name) not in (None, job.settings.timezone) for job in jobs):
            yield f"this host's cron ignores {name} when it schedules, so the jobs do too; see `timezone` in prime.yaml"
    if cron.unread_file:
        yield f"{cron.unread_file} may give cron's commands more variables; add those that the jobs need to `env`"


def redirection_note(jobs: Sequence[Job]) -> str:
    """Return the note about jobs whose output prime does not see, or ""."""
    names = [job.name for job in jobs if _writes_to_file(job.command)]
    return f"to see their output in `prime run logs`, remove the redirections from {listed(names)}" if names else ""


def _writes_to_file(line: str) -> bool:
    return any(redirection.writes_file for command in parse(line).commands for redirection in command.redirections)


def secret_commands(conversion: Conversion, project: Project, folder: Path) -> list[str]:
    """Return the lines of one command that stores the secrets of the jobs and their channels, if there are any."""
    schemes = dict.fromkeys(channel.partition("://")[0] for channel in project.channels)
    commands = [f"prime secret import {SECRETS}"] if conversion.secrets else []
    commands += [f"prime secret set NOTIFY_{scheme.upper()}" for scheme in schemes]
    return _chained(folder, *commands) if commands else []


def switch_commands(project: Project, folder: Path) -> list[str]:
    """Return the lines of one command that hands the jobs over. cron stops first, so nothing runs twice."""
    crontab = shlex.join(crontab_program(project.user))
    return _chained(
        folder,
        "prime job apply",
        f"{_AT_SECOND_10} && {crontab} -l | cmp - {BEFORE}",
        f"{crontab} {AFTER} && prime job enable --all",
    )


def undo_commands(project: Project, folder: Path) -> list[str]:
    """Return the lines of one command that hands the jobs back to cron."""
    crontab = shlex.join(crontab_program(project.user))
    return _chained(
        folder,
        f"{_AT_SECOND_10} && {crontab} -l | cmp - {AFTER}",
        f"prime job disable --all --reason cron && {crontab} {BEFORE}",
    )


def _chained(folder: Path, *commands: str) -> list[str]:
    """Join commands with &&, so that a failure stops the rest even if they are pasted together."""
    *earlier, last = f"cd {shlex.quote(str(folder))}", *commands
    return [*(f"{command} &&" for command in earlier), last]
