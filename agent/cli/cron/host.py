"""What an import needs to know about this host: its crontab, its cron daemon, and its agent."""

from __future__ import annotations

import getpass
import os
import pwd
import re
import shutil
import socket
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.cli.cron.errors import CannotImport
from agent.config.sources import choose_file, gather
from agent.jobspec.timing.cron import load_location

_DEFAULT_PATH: Final = "/usr/bin:/bin"
_PAM_VARIABLE: Final = re.compile(r"^[ \t]*(?:export )?([A-Za-z_]\w*)=([^#\n]*)", re.MULTILINE | re.ASCII)
_INHERITS_PATH: Final = re.compile(r"^ExecStart=.* -P\b", re.MULTILINE)  # as on Ubuntu
_PAM_RULES: Final = "etc/security/pam_env.conf"
_CRONIE_PATH: Final = f"{_DEFAULT_PATH}:/usr/sbin:/sbin"
_CRONIE_FILES: Final = ("etc/pam.d/crond", "usr/lib/pam.d/crond")
_PASSED_BY_CRONIE: Final = re.compile(r"LANG|LANGUAGE|LC_\w+|MAILFROM|RANDOM_DELAY")  # of its own environment
_OTHER_DAEMONS: Final = (
    *("usr/sbin/crond", "usr/bin/crond", "sbin/crond", "usr/sbin/fcron", "usr/bin/fcron"),
    "lib/systemd/system-generators/systemd-crontab-generator",
)
_UNIT_FOLDERS: Final = ("lib/systemd/system", "run/systemd/system", "etc/systemd/system")  # a later one wins
_UNIT_SETTING: Final = re.compile(r"^[ \t]*(Environment|EnvironmentFile)[ \t]*=[ \t]*(.*)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Cron:
    """How a host's cron daemon runs commands.

    Attributes:
        zone: the host's time zone.
        variables: what a command gets unless its crontab overrides it, apart from HOME and LOGNAME.
        is_cronie: the daemon is cronie, as on Fedora and RHEL, rather than Debian's cron.
        accounts: the user names that are not also programs. One in place of a command indicates a system crontab.
        unread_file: a file that sets further variables, or "".
        own_zone: the time zone in which the daemon schedules, if it has its own TZ. Its commands do not get that.
        has_sendmail: it can mail a command's output.
    """

    zone: str
    variables: Mapping[str, str]
    is_cronie: bool = False
    accounts: frozenset[str] = frozenset()
    unread_file: str = ""
    own_zone: str = ""
    has_sendmail: bool = False


@dataclass(frozen=True, slots=True)
class Owner:
    """The user whose crontab it is. home_is_default: tasks get this HOME without being told."""

    name: str
    home: str
    home_is_default: bool = True


@dataclass(frozen=True, slots=True)
class LocalAgent:
    """This host's agent. host: its `host` label, else the hostname. user: "" unless `prime install --user` set it."""

    host: str
    user: str
    slots: int


def caller() -> str:
    """Return the name of the user who runs this process. As for `crontab`, the user ID outranks $USER."""
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return getpass.getuser()


def find_owner(name: str, home: str | None) -> Owner:
    """Return a crontab's user. Raises CannotImport."""
    if not re.fullmatch(r"\w[\w.@-]*", name):
        raise CannotImport(f"--user {name!r} is not a user name")
    if home is not None:
        if not home.startswith("/") or not home.isprintable():
            raise CannotImport(f"--home {home!r} is not an absolute path")
        return Owner(name, home, home_is_default=False)
    try:
        return Owner(name, pwd.getpwnam(name).pw_dir)
    except KeyError:
        raise CannotImport(f"this host has no user named {name}", "check --user, or add --home DIR") from None


def crontab_program(user: str) -> list[str]:
    """Return the start of a `crontab` command for a user's crontab."""
    return ["crontab"] if user == caller() else ["crontab", "-u", user]


def installed_crontab(user: str) -> bytes:
    """Return the output of `crontab -l`. Raises CannotImport."""
    hint = "to import a file, run `prime cron import FILE`"
    try:
        listing = subprocess.run([*crontab_program(user), "-l"], capture_output=True, check=False)
    except OSError as error:
        raise CannotImport(f"cannot run `crontab`: {error.strerror}", hint) from None
    if listing.returncode != 0:
        raise CannotImport(f"`crontab -l` failed: {listing.stderr.decode(errors='replace').strip()}", hint)
    return listing.stdout


def find_agent() -> LocalAgent:
    """Return the agent that the local settings describe."""
    try:
        file = choose_file(None, os.environ)
    except PermissionError:  # the settings of another user's agent
        file = None
    config = gather({}, os.environ, file).config
    labels = dict(config.labels)
    if "host" not in labels:
        return LocalAgent(socket.gethostname().partition(".")[0], "", config.slots_or_default)
    return LocalAgent(labels["host"], labels.get("user", ""), config.slots_or_default)


def find_cron(root: Path = Path("/")) -> Cron:
    """Return how cron runs commands on the host with this file system. Raises CannotImport."""
    is_cronie = any((root / file).exists() for file in _CRONIE_FILES)
    if not is_cronie:
        _refuse_other_daemon(root)
    of_daemon = _daemon_variables(root, is_cronie=is_cronie)
    from_pam = _pam_variables(root / "etc/environment")
    if not is_cronie:
        from_pam |= _pam_variables(root / "etc/default/locale")
    path = _CRONIE_PATH if is_cronie else _DEFAULT_PATH
    if _INHERITS_PATH.search(_read(root / "lib/systemd/system/cron.service")):
        path = from_pam.get("PATH", path)
    own = {"PATH": path, "SHELL": "/bin/sh"}
    variables = own | {name: value for name, value in from_pam.items() if name not in (*own, "HOME")}
    if is_cronie:
        variables |= {name: value for name, value in of_daemon.items() if _PASSED_BY_CRONIE.fullmatch(name)}
    variables.setdefault("LANG", "C")  # which is what no LANG means, whereas a task would get C.UTF-8

    search_path = f"{path}:/usr/local/bin"
    accounts = frozenset(user.pw_name for user in pwd.getpwall() if not shutil.which(user.pw_name, path=search_path))
    has_rules = re.search(r"^[ \t]*\w", _read(root / _PAM_RULES), re.MULTILINE)
    return Cron(
        _zone(root),
        variables,
        is_cronie,
        accounts,
        unread_file=f"/{_PAM_RULES}" if has_rules else "",
        own_zone=_own_zone(of_daemon.get("TZ")),
        has_sendmail=(root / "usr/sbin/sendmail").exists(),
    )


def _refuse_other_daemon(root: Path) -> None:
    """Raise CannotImport for a daemon such as BusyBox's, which reads variables and `%` differently."""
    other = next((file for file in _OTHER_DAEMONS if os.path.lexists(root / file)), None)
    if other is not None and not (root / "etc/pam.d/cron").exists():
        reason = f"this host's cron, /{other}, is neither Debian's cron nor cronie, and may read a crontab differently"
        raise CannotImport(reason, "write the jobs by hand; see `prime help schedules`")


def _daemon_variables(root: Path, *, is_cronie: bool) -> dict[str, str]:
    """Return the environment in which systemd starts the daemon. A file's variables replace those in the unit."""
    variables = _pam_variables(root / "etc/locale.conf")
    files = ["etc/sysconfig/crond" if is_cronie else "etc/default/cron"]
    for key, value in _UNIT_SETTING.findall(_unit(root, "crond.service" if is_cronie else "cron.service")):
        if key == "EnvironmentFile":
            files += [value.strip().lstrip("-/")] if value.strip() else []
        else:
            variables |= dict(re.findall(r"""(\w+)=["']?([^\s"']*)""", value))
    for file in files:
        variables |= {name: value.strip() for name, value in _pam_variables(root / file).items()}
    return variables


def _unit(root: Path, name: str) -> str:
    """Return the text of a systemd unit, followed by its drop-ins."""
    folders = [root / folder for folder in _UNIT_FOLDERS]
    units = [folder / name for folder in folders if (folder / name).is_file()]
    drop_ins = {file.name: file for folder in folders for file in folder.glob(f"{name}.d/*.conf")}
    return "\n".join(map(_read, [*units[-1:], *(drop_ins[file] for file in sorted(drop_ins))]))


def _own_zone(value: str | None) -> str:
    """Return the time zone that the daemon's TZ names, or "" for the host's. Raises CannotImport."""
    if value is None or value.removeprefix(":") == "/etc/localtime":
        return ""
    try:
        return _named_zone(value.removeprefix(":") or "UTC")
    except ValueError:
        hint = "give the cron service a name such as TZ=Europe/Berlin, and restart it"
        raise CannotImport(f"cron runs with TZ={value}, which is not a named time zone", hint) from None


def _named_zone(name: str) -> str:
    """Return the zone with a name, or with a path in the zoneinfo folder. Raises ValueError."""
    return load_location(re.sub(r".*/zoneinfo[^/]*/(posix/)?", "", name)).key.replace("Etc/UTC", "UTC")


def _pam_variables(file: Path) -> dict[str, str]:
    """Return the variables in a file as pam_env reads them: it expands nothing, and any # starts a comment."""
    return {name: re.sub(r"""^["'](.*?)["']?$""", r"\1", value) for name, value in _PAM_VARIABLE.findall(_read(file))}


def _zone(root: Path) -> str:
    """Return the host's time zone. The caller's TZ does not count, because cron does not see it."""
    localtime = root / "etc/localtime"
    if not os.path.lexists(localtime):
        return "UTC"
    name = str(localtime.readlink()) if localtime.is_symlink() else _read(root / "etc/timezone").strip()
    try:
        return _named_zone(name or "localtime")
    except ValueError:
        hint = "set it with `timedatectl set-timezone NAME`, which links /etc/localtime to a named zone"
        raise CannotImport("cannot tell which time zone this host is in", hint) from None


def _read(file: Path) -> str:
    """Return the text of an optional system file. Raises CannotImport."""
    try:
        return file.read_text(errors="surrogateescape")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise CannotImport(f"cannot read {file}, which affects cron's commands: {error.strerror}") from None
