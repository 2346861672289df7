"""Converts the entries of a crontab to jobs that do the same, or decides that they stay in cron."""

from __future__ import annotations

import hashlib
import posixpath
import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from agent.cli.cron.crontab import Entry
from agent.cli.cron.errors import StaysInCron
from agent.cli.cron.host import Cron, Owner
from agent.cli.cron.locks import with_quiet_skip
from agent.cli.cron.mail import mail_line
from agent.cli.cron.names import job_name, unused
from agent.cli.cron.schedules import CronSchedule, split_entry
from agent.cli.cron.secrets import has_password, is_secret, quoted_secret
from agent.cli.cron.shell_commands import check_command, unescaped
from agent.jobspec.timing.cron import load_location
from agent.project.passwords import EXEMPTION

PRIME_VARIABLE: Final = re.compile(
    r"JOB_(?:DIR|LABELS|DESTINATION)|SCRIPT|DSTART|DEND|EXECUTION_TIME|SCHEDULE(?:D_AT|_TIME|_DATE)"
    r"|INSTANCE_(?:NAME|TYPE)|WORKSPACE(?:_LOST)?|(?:OPTIMUS|PRIME)_\w+"
)
"""The variables that prime sets or reserves, so that `env` cannot."""
_SHELLS: Final = ("sh", "dash", "bash")
_START_WITHIN_MINUTES_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class Settings:
    """The keys that consecutive jobs share. env: literal values."""

    timezone: str
    env: Mapping[str, str]
    secrets: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Job:
    """An imported entry.

    Attributes:
        command: the last of the lines in `script`, which is what cron passed to the shell.
        mails_output: it needs the asset in `mail.py`.
    """

    name: str
    entry: Entry
    schedule: CronSchedule
    command: str
    script: tuple[str, ...]
    settings: Settings
    mails_output: bool
    allow: tuple[str, ...] = ()

    @property
    def start_within_minutes(self) -> int:
        """How late a run may start. cron never catches up, and a late run should not run into the next one."""
        return max(1, min(self.schedule.shortest_interval_minutes // 2, _START_WITHIN_MINUTES_MAX))


@dataclass(slots=True)
class Conversion:
    """The jobs of a crontab, the reasons why other lines stay by line number, and the secrets' values by name."""

    jobs: list[Job] = field(default_factory=list)
    staying: dict[int, StaysInCron] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)

    @property
    def fingerprint(self) -> str:
        """Eight hex digits that depend on what the jobs run and when, but not on the values of their secrets."""
        content = [(job.schedule.expression, job.script, job.settings) for job in self.jobs]
        return hashlib.sha256(repr(content).encode()).hexdigest()[:8]


def convert(entries: Iterable[Entry], owner: Owner, cron: Cron, *, has_channel: bool = False) -> Conversion:
    """Convert the entries of a user's crontab. has_channel: the jobs will send alerts."""
    conversion = Conversion()
    for entry in entries:
        try:
            conversion.jobs.append(_job(entry, owner, cron, conversion, has_channel=has_channel))
        except StaysInCron as reason:
            conversion.staying[entry.number] = reason
    return conversion


def _job(entry: Entry, owner: Owner, cron: Cron, conversion: Conversion, *, has_channel: bool) -> Job:
    if entry.unreadable_variable:
        hint = 'write NAME=value or NAME="value", without `export` or a comment'
        raise StaysInCron(f"cannot read the variable on line {entry.unreadable_variable}", hint)
    _check_characters("it", entry.text)
    schedule, rest = split_entry(entry.text)
    rest, only_failures = _without_option(rest, cron)
    _check_user(rest, owner, cron)
    if cron.is_cronie and "\\\\" in rest:
        raise StaysInCron("cron daemons differ in how they read two backslashes", "move the command to a script")
    command = unescaped(rest)
    variables = _variables(entry, owner, cron)
    _check_variables(variables)
    check_command(command, posixpath.basename(variables["SHELL"]))
    _check_password(command)
    mail = mail_line(variables, cron, only_failures=only_failures, has_channel=has_channel)
    timezone = _timezone(entry, cron)

    if cron.is_cronie and "CRON_TZ" in entry.variables:  # cronie then neither makes up for a time nor omits a repeat
        schedule = replace(schedule, follows_clock=True)
    if timezone != cron.zone:  # cron's zone moves only the run times, but a job's `timezone` also sets TZ
        variables = {"TZ": cron.zone, **variables}
    env, secrets, exports = _place_variables(variables, conversion.secrets)
    script = [f"#!{variables['SHELL']}", *filter(None, [mail])]
    script += [f"cd {shlex.quote(variables.get('HOME', owner.home))} || exit", *exports]
    read = dict.fromkeys(re.findall(r"\$\{?(\w+)", command))
    script += [f"unset {name}" for name in read if PRIME_VARIABLE.fullmatch(name) and name not in variables]
    name = unused(job_name(command), {job.name for job in conversion.jobs})
    command = with_quiet_skip(command)
    return Job(name, entry, schedule, command, (*script, command), Settings(timezone, env, secrets), bool(mail))


def _without_option(rest: str, cron: Cron) -> tuple[str, bool]:
    """Return a line's command, and whether it follows cronie's `-n`, which mails only the output of failures."""
    option = re.match(r"-n[ \t]+(?=\S)", rest) if cron.is_cronie else None
    command = rest[option.end() :] if option else rest
    if command.startswith("-"):
        raise StaysInCron("its command starts with an option that this host's cron does not know", "remove the option")
    return command, option is not None


def _check_password(command: str) -> None:
    if has_password(command) and EXEMPTION not in command.lower():
        hint = (
            "move it to a crontab variable such as DB_PASSWORD, which becomes a secret; "
            f"if it is harmless, end the line with `# {EXEMPTION}`"
        )
        raise StaysInCron("it seems to contain a password, which every viewer of a job could read", hint)


def _check_characters(subject: str, text: str) -> None:
    if "\ufffd" in text or not text.replace("\t", " ").isprintable():
        raise StaysInCron(f"{subject} contains an invisible character, or is not UTF-8", "retype it")


def _check_user(rest: str, owner: Owner, cron: Cron) -> None:
    """Raise StaysInCron unless an ordinary user's own crontab runs a command. rest: the line after the schedule."""
    first, *others = rest.split()
    if others and first in {"root", owner.name, *cron.accounts}:
        hint = "move the line to that user's own crontab, without the user column"
        raise StaysInCron(f"it seems to come from a system crontab, and to run as {first}", hint)
    if owner.name == "root":
        hint = "move the line to an ordinary user's crontab, or pass --user if this crontab is not root's"
        raise StaysInCron("prime does not run tasks as root", hint)


def _variables(entry: Entry, owner: Owner, cron: Cron) -> dict[str, str]:
    """Return the environment that cron gives an entry. A crontab cannot change the user's name."""
    home = {} if owner.home_is_default else {"HOME": owner.home}
    user = {"USER": owner.name} if cron.is_cronie else {}
    own = {name: value if cron.is_cronie else _as_in_debian(value) for name, value in entry.variables.items()}
    return {**cron.variables, **home, **own, "LOGNAME": owner.name, **user}


def _as_in_debian(value: str) -> str:
    """Return an unquoted value as Debian's cron sets it: without trailing blanks, or a second pair of quotes."""
    return re.sub(r"""^(["'])(.*)\1$""", r"\2", value.rstrip(" \t"))


def _check_variables(variables: Mapping[str, str]) -> None:
    for name, value in variables.items():
        _check_characters(f"the value of {name}", value)
        if is_secret(name, value) and (value != value.strip() or quoted_secret(value) is None):
            raise StaysInCron(f"a secret would not keep the exact value of {name}", "write the job by hand")
    shell = variables["SHELL"]
    if posixpath.basename(shell) not in _SHELLS or not re.fullmatch(r"/[\w./-]+", shell):
        raise StaysInCron(f"its SHELL is {shell!r}", "use /bin/sh or /bin/bash, and call the other shell from there")
    if "BASH_ENV" in variables and posixpath.basename(shell) == "bash":
        hint = "remove BASH_ENV, and start the command with `. FILE &&`"
        raise StaysInCron("bash would read BASH_ENV before the job changes to the home folder", hint)
    if "RANDOM_DELAY" in variables:
        raise StaysInCron("prime has no RANDOM_DELAY", "remove it, and start the command with `sleep`")
    if not variables.get("HOME", "/").startswith("/"):
        raise StaysInCron("its HOME is not an absolute path", "write the path in full")


def _timezone(entry: Entry, cron: Cron) -> str:
    if not cron.is_cronie or "CRON_TZ" not in entry.variables:
        return cron.own_zone or cron.zone
    try:
        return load_location(entry.variables["CRON_TZ"]).key
    except ValueError:
        raise StaysInCron("its CRON_TZ is not a named time zone", "use a name such as Europe/Berlin") from None


def _place_variables(
    variables: Mapping[str, str], all_secrets: dict[str, str]
) -> tuple[dict[str, str], tuple[str, ...], list[str]]:
    """Divide variables between `env`, `secrets` and `export` lines. New secrets are added to `all_secrets`."""
    env = {}
    secrets = []
    exports = []
    for name, value in variables.items():
        is_reserved = bool(PRIME_VARIABLE.fullmatch(name))
        if is_secret(name, value):
            taken = {other for other, stored in all_secrets.items() if stored != value} | (variables.keys() - {name})
            secret = unused(f"CRON_{name}" if is_reserved else name, taken, "_")
            all_secrets[secret] = value
            secrets.append(secret)
            if secret != name:
                exports.append(f'export {name}="${secret}"')
        elif is_reserved or _needs_export(name, value):
            exports.append(f"export {name}={shlex.quote(value)}")
        else:
            env[name] = value
    return env, tuple(secrets), exports


def _needs_export(name: str, value: str) -> bool:
    """Return whether `env` would object to a variable, trim its value, or apply it to prime's own shell."""
    return looks_expandable(value) or value != value.strip() or name == "BASH_ENV"


def looks_expandable(value: str) -> bool:
    """Return whether a shell would expand a value. cron does not, and `env` would report it as a mistake."""
    return "$" in value or value.startswith("~/")
