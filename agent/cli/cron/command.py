"""`prime cron`: the command that imports a crontab."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Final

import click

from agent.cli.common import RUN_FAILED, USAGE, count, fail
from agent.cli.cron import host, report
from agent.cli.cron.crontab import BYTES_MAX, Crontab, MovedLine, read_crontab
from agent.cli.cron.earlier_imports import disable_command, moved_lines, repeated_lines
from agent.cli.cron.errors import CannotImport, StaysInCron
from agent.cli.cron.jobs import Conversion, Job, convert
from agent.cli.cron.names import slug, unused
from agent.cli.cron.project_file import Project, project_text
from agent.cli.cron.secrets import secrets_file
from agent.cli.cron.validation import validated
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from agent.jobspec.project_files import PRIME_FILE
from agent.util.text import listed, printable

_SYSTEM_CRONTABS: Final = ("/etc/crontab", "/etc/cron.d/")


@click.group(cls=LazyGroup)
def cron() -> None:
    """Move the commands of a crontab to prime."""


@cron.command("import")
@click.argument("file", required=False, type=click.File("rb"))
@click.option("--out", default="crontab", show_default=True, metavar="DIR", help="Folder to create for the project.")
@click.option("--notify", "channels", multiple=True, metavar="CHANNEL", help="Where to send alerts; can be repeated.")
@click.option("--user", metavar="NAME", help="User whose crontab it is. Default: you.")
@click.option("--home", metavar="DIR", help="That user's home folder. Default: from the user database.")
@click.option("--again", is_flag=True, help="Import commands that an earlier import already has.")
def import_crontab(
    file: IO[bytes] | None, out: str, channels: tuple[str, ...], user: str | None, home: str | None, *, again: bool
) -> None:
    """Convert a crontab to a project, and print the commands that switch to it. Default: `crontab -l`.

    Each line becomes a job that runs the same command on this host, or stays in cron with a reason. The crontab is not
    changed, and no agent is needed. If no line can become a job, nothing is written, and the exit code is 1.
    """
    try:
        owner = host.find_owner(user or host.caller(), home)
        _import(file, Path(out), tuple(dict.fromkeys(channels)), owner, again=again)
    except CannotImport as error:
        fail(printable(str(error)), USAGE, hint=error.hint)


def _import(file: IO[bytes] | None, folder: Path, channels: tuple[str, ...], owner: host.Owner, *, again: bool) -> None:
    source = "the crontab" if file is None else str(getattr(file, "name", "<stdin>"))
    data = host.installed_crontab(owner.name) if file is None else file.read(BYTES_MAX + 1)
    try:
        crontab = read_crontab(data)
    except CannotImport as error:
        raise CannotImport(f"cannot import {source}: {error}", error.hint) from None
    daemon = host.find_cron()
    agent = host.find_agent()

    if os.path.realpath(source).startswith(_SYSTEM_CRONTABS):
        reason = StaysInCron("a system crontab names a user on each line", "move the line to that user's own crontab")
        conversion = Conversion(staying={entry.number: reason for entry in crontab.entries})
    else:
        conversion = convert(crontab.entries, owner, daemon, has_channel=bool(channels))
    # Each import gets its own project, because the switch and its undo act on every job in the project.
    name = unused(slug(f"cron-{agent.host}-{owner.name}-{conversion.fingerprint}"), crontab.earlier_projects)
    project = Project(name, agent.host, owner.name, channels)
    conversion = validated(conversion, project)
    if not conversion.jobs:
        _show_lines(conversion)
        fail(f"nothing was written, because {source} has no line that can become a job", RUN_FAILED)
    repeated = repeated_lines(conversion.jobs, name, moved_lines(crontab, folder, Path(owner.home)))
    if repeated and not again:
        jobs = listed(dict.fromkeys(f"{line.project}/{line.job}" for _job, line in repeated))
        hint = "remove those lines from the crontab, or pass --again, which prints how to disable the earlier jobs"
        raise CannotImport(f"an earlier import has the same commands, so they could run twice: {jobs}", hint)

    _write_folder(folder, _files(data, crontab, conversion, project))
    _show_lines(conversion)
    _show_warnings(crontab, conversion, project, daemon, agent)
    _show_repeats(repeated)
    click.echo(f"\nWrote {count(len(conversion.jobs), 'job')} to {folder / PRIME_FILE}.")
    click.echo("Check it for passwords before you apply or commit it, because the import finds only the usual ones.")
    _show_next_steps(conversion, project, agent, folder.absolute())


def _files(data: bytes, crontab: Crontab, conversion: Conversion, project: Project) -> dict[str, bytes]:
    files = {
        PRIME_FILE: project_text(project, conversion.jobs).encode(),
        report.BEFORE: data,
        report.AFTER: crontab.without({job.entry.number: f"{project.name}/{job.name}" for job in conversion.jobs}),
    }
    if conversion.secrets:
        files[report.SECRETS] = secrets_file(conversion.secrets).encode()
    return files


def _write_folder(folder: Path, files: Mapping[str, bytes]) -> None:
    """Create a private folder with all of these files, or with none. A crontab can contain passwords."""
    try:
        folder.mkdir(mode=0o700, parents=True)
    except FileExistsError:
        raise CannotImport(f"{folder} already exists", "choose another folder with --out DIR") from None
    except OSError as error:
        raise CannotImport(
            f"cannot create {folder}: {error.strerror}", "choose another folder with --out DIR"
        ) from None
    try:
        for name, content in files.items():
            (folder / name).touch(mode=0o600)
            (folder / name).write_bytes(content)
    except OSError as error:
        shutil.rmtree(folder)
        raise CannotImport(f"cannot write to {folder}: {error.strerror}") from None


def _show_lines(conversion: Conversion) -> None:
    """Print what became of each line. Commands are left out, because they can contain passwords."""
    results = {job.entry.number: f"job {job.name} ({job.schedule.expression})" for job in conversion.jobs}
    results |= {number: f"stays in cron: {reason}" for number, reason in conversion.staying.items()}
    for number, result in sorted(results.items()):
        click.echo(printable(f"line {number}: {result}"))
        if number in conversion.staying and (hint := conversion.staying[number].hint):
            click.echo(f"  hint: {hint}")


def _show_warnings(
    crontab: Crontab, conversion: Conversion, project: Project, daemon: host.Cron, agent: host.LocalAgent
) -> None:
    now = datetime.now(UTC)
    for job in conversion.jobs:
        for warning in report.job_warnings(job, now):
            formatting.note(f"warning: {job.name}: {warning}")
    for warning in report.general_warnings(conversion.jobs, project, daemon, agent):
        formatting.note(f"warning: {warning}")
    if crontab.has_carriage_returns:
        formatting.note("warning: cron treats a Windows line ending as part of the command, but the jobs leave it out")
    if note := report.redirection_note(conversion.jobs):
        formatting.note(f"note: {note}")


def _show_repeats(repeated: list[tuple[Job, MovedLine]]) -> None:
    for job, line in repeated:
        formatting.note(
            f"warning: {job.name}: an earlier import has the same command, so it can run twice; "
            f"if you switched to that import, run `{disable_command(line)}` when you switch to this one"
        )


def _show_next_steps(conversion: Conversion, project: Project, agent: host.LocalAgent, folder: Path) -> None:
    if agent.user != project.user:
        click.echo(
            f"This host has no agent that runs as {project.user}. Set one up with "
            f"`sudo prime install --user {project.user}`,\nthen delete {folder} and import again."
        )
        return
    _show_command("Store the secrets:", report.secret_commands(conversion, project, folder))
    if any(channel.startswith("mail://") for channel in project.channels):
        click.echo(f"\n{report.MAIL_FORMAT}")
    _show_command("Review the jobs, then switch. This takes up to a minute:", report.switch_commands(project, folder))
    _show_command("To undo the switch:", report.undo_commands(project, folder))


def _show_command(title: str, lines: list[str]) -> None:
    if lines:
        click.echo(f"\n{title}\n")
        click.echo("\n".join(f"  {line}" for line in lines))
