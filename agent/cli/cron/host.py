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


@dataclass(frozen=True, slots=True)
class Cron:
    """How a host's cron daemon runs commands.

    Attributes:
        zone: the host's time zone.
        variables: what a command gets unless its crontab overrides it, apart from HOME and LOGNAME.
        is_cronie: the daemon is cronie, as on Fedora and RHEL, rather than Debian's cron.
        accounts: the user names that are not also programs. One in place of a command indicates a system crontab.
        unread_file: a file that sets further variables, or "".
    """

    zone: str
    variables: Mapping[str, str]
    is_cronie: bool = False
    accounts: frozenset[str] = frozenset()
    unread_file: str = ""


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
    is_cronie = (root / "etc/pam.d/crond").exists()
    from_pam = _pam_variables(root / "etc/environment")
    if not is_cronie:
        from_pam |= _pam_variables(root / "etc/default/locale")
    path = _DEFAULT_PATH
    if _INHERITS_PATH.search(_read(root / "lib/systemd/system/cron.service")):
        path = from_pam.get("PATH", path)
    own = {"PATH": path, "SHELL": "/bin/sh"}
    variables = own | {name: value for name, value in from_pam.items() if name not in (*own, "HOME")}
    variables.setdefault("LANG", "C")  # which is what no LANG means, whereas a task would get C.UTF-8

    search_path = f"{path}:/usr/local/bin"
    accounts = frozenset(user.pw_name for user in pwd.getpwall() if not shutil.which(user.pw_name, path=search_path))
    has_rules = re.search(r"^[ \t]*\w", _read(root / _PAM_RULES), re.MULTILINE)
    return Cron(_zone(root), variables, is_cronie, accounts, f"/{_PAM_RULES}" if has_rules else "")


def _pam_variables(file: Path) -> dict[str, str]:
    """Return the variables in a file as pam_env reads them: it expands nothing, and any # starts a comment."""
    return {name: re.sub(r"""^["'](.*?)["']?$""", r"\1", value) for name, value in _PAM_VARIABLE.findall(_read(file))}


def _zone(root: Path) -> str:
    """Return the host's time zone. The caller's TZ does not count, because cron does not see it."""
    localtime = root / "etc/localtime"
    if not os.path.lexists(localtime):
        return "UTC"
    if localtime.is_symlink():
        name = re.sub(r".*/zoneinfo[^/]*/(posix/)?", "", str(localtime.readlink()))
    else:
        name = _read(root / "etc/timezone").strip()
    try:
        return load_location(name or "localtime").key.replace("Etc/UTC", "UTC")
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
