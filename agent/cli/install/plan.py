"""The folders, files and commands of an installation, as data. `--dry-run` prints the list that `apply` carries out."""

from __future__ import annotations

import difflib
import json
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.config.settings import DEFAULT_HTTP
from agent.config.sources import DEFAULT_FILE

SETTINGS: Final = DEFAULT_FILE
CLUSTER_KEY: Final = SETTINGS.with_name("cluster.key")
BOOTSTRAP_TOKEN: Final = SETTINGS.with_name("bootstrap.token")
UNSAVED_TOKEN: Final = SETTINGS.with_name("unsaved.token")
UNIT: Final = Path("/etc/systemd/system/prime.service")
DATA: Final = Path("/var/lib/prime")
CACHE: Final = Path("/var/cache/prime")
USUAL_PROGRAM: Final = Path("/usr/local/bin/prime")
SERVICE_USER: Final = "prime"
ROOT: Final = "root"
API: Final = f"http://{DEFAULT_HTTP}"


@dataclass(frozen=True, slots=True)
class Options:
    """What the user asked for.

    Args:
        user: the existing account that runs the agent and its tasks. "": a new, restricted one does.
        bind: HOST:PORT for connections from other agents. "": the agent listens only on loopback.
        join: HOST:PORT of agents in an existing cluster. Empty on the first host.
    """

    user: str = ""
    bind: str = ""
    join: tuple[str, ...] = ()

    @property
    def agent_user(self) -> str:
        """The account that runs the agent."""
        return self.user or SERVICE_USER


@dataclass(frozen=True, slots=True)
class Host:
    """What the plan needs to know about this host.

    Args:
        program: the `prime` that the service starts.
        labels: the agent's labels, including `host`.
        admin: the account that receives the first admin token.
        has_user: the agent's account exists.
        has_service: the service is enabled and running.
    """

    program: Path
    labels: dict[str, str]
    admin: str
    has_user: bool = False
    has_service: bool = False


@dataclass(frozen=True, slots=True)
class Folder:
    """A folder to create."""

    path: Path
    owner: str
    mode: int

    def __str__(self) -> str:
        return f"create {self.path}/ (owner {self.owner}, mode {self.mode:04o})"


@dataclass(frozen=True, slots=True)
class File:
    """A file to write. The text of a secret file is never shown or compared."""

    path: Path
    owner: str
    text: str = field(repr=False)
    is_secret: bool = False

    @property
    def mode(self) -> int:
        """The file's permissions."""
        return 0o600 if self.is_secret else 0o644

    def __str__(self) -> str:
        return f"write {self.path} (owner {self.owner}, mode {self.mode:04o})"


@dataclass(frozen=True, slots=True)
class Command:
    """A command to run. hint: where to look if it fails."""

    words: tuple[str, ...]
    user: str = ROOT
    hint: str = "fix the cause"

    def __str__(self) -> str:
        return f"run {shlex.join(self.words)}" + ("" if self.user == ROOT else f" (as {self.user})")


@dataclass(frozen=True, slots=True)
class AdminToken:
    """The cluster's first admin token, and the commands that read it from stdin and save it."""

    name: str
    commands: tuple[Command, ...]

    def __str__(self) -> str:
        return f"create the admin token {self.name}, unless the cluster already has an admin"


Step = Folder | File | Command | AdminToken


def steps(options: Options, host: Host, *, unit: str, cluster_key: str, bootstrap_token: str) -> Iterator[Step]:
    """Yield the steps of an installation in order. The keyword arguments are the texts of the shipped and new files."""
    user = options.agent_user
    program = str(host.program)
    if not host.has_user:
        yield Command(("useradd", "--system", "--home-dir", str(DATA), "--shell", "/usr/sbin/nologin", user))
    yield Folder(SETTINGS.parent, user, 0o750)
    yield Folder(DATA, user, 0o700)
    yield Folder(CACHE, user, 0o755)
    yield File(SETTINGS, ROOT, settings_text(options, host.labels))
    yield File(CLUSTER_KEY, user, cluster_key, is_secret=True)
    yield File(BOOTSTRAP_TOKEN, user, f"{bootstrap_token}\n", is_secret=True)
    yield File(UNIT, ROOT, unit_text(unit, options, host.program))
    if not host.has_service:
        yield Command((program, "config", "check"), user)
        yield Command(("systemctl", "daemon-reload"))
        yield Command(("systemctl", "enable", "--now", "prime"))
    yield Command((program, "agent", "ready", "--wait"), user, hint="find the cause with `journalctl -u prime`")
    if not options.join:
        context = host.labels["host"]
        add = Command((program, "context", "add", context, API, "--token-file", "-", "--replace"), host.admin)
        yield AdminToken(f"admin-{context}", (add, Command((program, "context", "use", context), host.admin)))


def new_labels(options: Options, hostname: str, suffix: str) -> dict[str, str]:
    """Return the labels of a new agent. suffix: random text that separates hosts with the same name."""
    name = re.sub(r"[^a-z0-9]+", "-", hostname.partition(".")[0].lower())[:40].strip("-") or "host"
    labels = {"host": f"{name}-{suffix}"}
    if options.user:
        labels["user"] = options.user
    return labels


def settings_text(options: Options, labels: dict[str, str]) -> str:
    """Return the agent's settings file."""
    settings: dict[str, object] = {
        "data-dir": str(DATA),
        "cluster-key": str(CLUSTER_KEY),
        "bootstrap-token": str(BOOTSTRAP_TOKEN),
        "memory-guard": True,
        "labels": [f"{name}={value}" for name, value in labels.items()],
    }
    if options.user:
        settings["task-nice"] = 0  # the priority that cron gives
    if options.bind:
        settings["bind"] = options.bind
    if options.join:
        settings["join"] = options.join
    lines = [f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in settings.items()]
    return "".join(
        ["# `prime config sample` lists all settings. After a change, run `systemctl restart prime`.\n", *lines]
    )


def unit_text(shipped: str, options: Options, program: Path) -> str:
    """Return the systemd unit. --user lifts its restrictions, since scripts may call `sendmail` or write anywhere."""
    text = shipped.replace(f"\nExecStart={USUAL_PROGRAM} ", f"\nExecStart={program} ")
    if not options.user:
        return text
    text = text.replace(f"\nUser={SERVICE_USER}\n", f"\nUser={options.user}\n")
    return "\n\n".join(block for block in text.split("\n\n") if "\nProtectHome=" not in block)


def difference(file: File, existing: str) -> list[str]:
    """Return the lines in which an existing text differs from a planned file, ignoring comments and blank lines.

    The value of a key that the installer does not write is hidden, because it may contain a password.
    """
    planned = _significant_lines(file.text)
    own_keys = {line.partition("=")[0].strip() for line in planned}
    lines = []
    for line in difflib.ndiff(_significant_lines(existing), planned):
        sign, key = line[0], line[2:].partition("=")[0].strip()
        if sign not in "+-":
            continue
        if key in own_keys:
            lines.append(line)
        else:
            lines.append(f"- {key} = ..." if re.fullmatch(r"[\w-]+", key) else "- ...")
    return lines


def _significant_lines(text: str) -> list[str]:
    lines = (line.strip() for line in text.splitlines())
    return [line for line in lines if line and not line.startswith("#")]
