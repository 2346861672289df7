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

from agent.config.settings import DEFAULT_HTTP, AgentConfig
from agent.config.sources import DEFAULT_FILE

SETTINGS: Final = DEFAULT_FILE
CLUSTER_KEY: Final = SETTINGS.with_name("cluster.key")
BOOTSTRAP_TOKEN: Final = SETTINGS.with_name("bootstrap.token")
UNSAVED_TOKEN: Final = SETTINGS.with_name("unsaved.token")
UNIT: Final = Path("/etc/systemd/system/prime.service")
DATA: Final = Path("/var/lib/prime")
TASK_HOME: Final = Path("/var/lib/prime-tasks")
CACHE: Final = Path("/var/cache/prime")
USUAL_PROGRAM: Final = Path("/usr/local/bin/prime")
SERVICE_USER: Final = "prime"
ROOT: Final = "root"
DOCKER_GROUP: Final = "docker"
SEE_THE_LOG: Final = "find the cause with `journalctl -u prime`"
API: Final = f"http://{DEFAULT_HTTP}"


@dataclass(frozen=True, slots=True)
class Options:
    """What the user asked for.

    Args:
        user: the existing account that runs the tasks. "": a new, restricted one does.
        bind: HOST:PORT for connections from other agents. "": the agent listens only on loopback.
        join: HOST:PORT of agents in an existing cluster. Empty on the first host.
    """

    user: str = ""
    bind: str = ""
    join: tuple[str, ...] = ()

    @property
    def task_user(self) -> str:
        """The account that runs the tasks."""
        return self.user or SERVICE_USER


@dataclass(frozen=True, slots=True)
class Host:
    """What the plan needs to know about this host.

    Args:
        program: the `prime` that the service starts.
        labels: the agent's labels, including `host`.
        admin: the account that receives the first admin token.
        home: of the tasks' account. None: there is no such account.
        has_group: a group has the name of the tasks' account.
        uses_docker: the tasks' account may use Docker, so containers give it no more rights.
        has_cluster: the data directory belongs to a cluster.
        has_unit: the unit is installed.
        has_service: the service is enabled and running.
    """

    program: Path
    labels: dict[str, str]
    admin: str
    home: Path | None = None
    has_group: bool = False
    uses_docker: bool = False
    has_cluster: bool = False
    has_unit: bool = False
    has_service: bool = False


@dataclass(frozen=True, slots=True)
class Folder:
    """A folder to create. group_of: the account whose group it gets, if that is not its owner."""

    path: Path
    owner: str
    mode: int
    group_of: str = ""

    def __str__(self) -> str:
        group = f", group of {self.group_of}" if self.group_of else ""
        return f"create {self.path}/ (owner {self.owner}{group}, mode {self.mode:04o})"


@dataclass(frozen=True, slots=True)
class File:
    """A file to write. The text of a secret file is never shown or compared.

    shown: what a dry run prints in place of a text that may contain the operator's passwords.
    """

    path: Path
    owner: str
    text: str = field(repr=False)
    is_secret: bool = False
    shown: str = ""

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
class Remove:
    """A file to delete."""

    path: Path

    def __str__(self) -> str:
        return f"delete {self.path}"


@dataclass(frozen=True, slots=True)
class AdminToken:
    """An admin token, and the account that keeps it in a context.

    Args:
        context: names the context, and the token.
        taken_from: the tasks' account, if an earlier installer may have given it the token. That one is revoked.
    """

    context: str
    program: Path
    admin: str
    taken_from: str = ""

    @property
    def name(self) -> str:
        """The token's name, unless that is taken."""
        return f"admin-{self.context}"

    def commands(self, url: str = API, ca: str = "") -> tuple[Command, ...]:
        """Return the commands that read the token from stdin and save it."""
        add = ("add", self.context, url, "--token-file", "-", "--replace", *(("--ca", ca) if ca else ()))
        return tuple(
            Command((str(self.program), "context", *words), self.admin) for words in (add, ("use", self.context))
        )

    def __str__(self) -> str:
        if self.taken_from:
            return f"create an admin token for {self.admin}, if the cluster has none or {self.taken_from} has it"
        return f"create the admin token {self.name}, unless the cluster already has an admin"


@dataclass(frozen=True, slots=True)
class Restore:
    """A snapshot to restore into the data directory. place: its file, its URL, or the store whose newest it is."""

    place: str
    secret_key: Path
    assume_stopped: bool = False

    def __str__(self) -> str:
        return f"restore the snapshot into {DATA}/"


@dataclass(frozen=True, slots=True)
class Stop:
    """The stop of the service, once no local task is running."""

    data_dir: Path

    def __str__(self) -> str:
        return "wait until no local task is running, then stop the agent"


@dataclass(frozen=True, slots=True)
class TakeOver:
    """The transfer of an agent's files from its former user to root.

    Args:
        home: that user's home from now on.
        moved_from: the agent's folder that was the home. None: the home stays.
    """

    config: AgentConfig = field(repr=False)
    user: str
    home: Path
    moved_from: Path | None

    def __str__(self) -> str:
        moved = f", and move the tasks' own files to {self.home}/" if self.moved_from else ""
        return f"give {SETTINGS.parent}/ and {self.config.data_dir}/ to root{moved}"


Step = Folder | File | Command | Remove | AdminToken | Restore | Stop | TakeOver


def steps(
    options: Options, host: Host, *, unit: str, cluster_key: str, bootstrap_token: str, restore: Restore | None = None
) -> Iterator[Step]:
    """Yield the steps of an installation in order. The texts are those of the shipped and new files."""
    program = str(host.program)
    if not options.user:
        yield from _service_user(host)
    yield settings_folder(options.user)
    yield Folder(DATA, ROOT, 0o711)
    yield Folder(CACHE, ROOT, 0o755)
    yield File(SETTINGS, ROOT, settings_text(options, host))
    yield File(CLUSTER_KEY, ROOT, cluster_key, is_secret=True)
    yield File(BOOTSTRAP_TOKEN, ROOT, f"{bootstrap_token}\n", is_secret=True)
    if restore is not None and not host.has_cluster:
        if host.has_unit:
            yield Command(("systemctl", "stop", "prime"))
        yield restore
    elif not options.join and not host.has_cluster:
        yield Command((program, "cluster", "init", "--data-dir", str(DATA)))
    yield File(UNIT, ROOT, unit_text(unit, options, host.program))
    if not (host.has_service and (host.has_cluster or options.join)):
        yield Command((program, "config", "check"))
        yield Command(("systemctl", "daemon-reload"))
        yield Command(("systemctl", "enable", "--now", "prime"))
    yield Command((program, "agent", "ready", "--wait"), hint=SEE_THE_LOG)
    if not options.join:
        yield AdminToken(host.labels["host"], host.program, host.admin)


def settings_folder(user: str) -> Folder:
    """Return the folder with the settings and keys. user: from --user, whose `prime cron import` reads the labels."""
    return Folder(SETTINGS.parent, ROOT, 0o750 if user else 0o700, group_of=user)


def _service_user(host: Host) -> Iterator[Step]:
    """Yield the steps for the account that runs the tasks by default."""
    if host.home is None:
        group = ("--gid", SERVICE_USER) if host.has_group else ("--user-group",)
        shell = ("--shell", "/usr/sbin/nologin")
        yield Command(("useradd", "--system", *group, "--home-dir", str(TASK_HOME), *shell, SERVICE_USER))
    elif host.home == DATA:  # left by an earlier release
        yield Command(("usermod", "--home", str(TASK_HOME), SERVICE_USER))
    yield Folder(TASK_HOME, SERVICE_USER, 0o700)


def new_labels(options: Options, hostname: str, suffix: str) -> dict[str, str]:
    """Return the labels of a new agent. suffix: random text that separates hosts with the same name."""
    name = re.sub(r"[^a-z0-9]+", "-", hostname.partition(".")[0].lower())[:40].strip("-") or "host"
    labels = {"host": f"{name}-{suffix}"}
    if options.user:
        labels["user"] = options.user
    return labels


def user_settings(task_user: str, *, uses_docker: bool) -> dict[str, object]:
    """Return the settings of an agent that runs as root.

    Root can always use Docker. A container could create device files for local tasks, so that stays a choice.
    """
    return {"run-as": task_user, "new-cluster": False, **({} if uses_docker else {"executors": ["process"]})}


def settings_text(options: Options, host: Host) -> str:
    """Return the agent's settings file."""
    settings = user_settings(options.task_user, uses_docker=host.uses_docker) | {
        "data-dir": str(DATA),
        "cluster-key": str(CLUSTER_KEY),
        "bootstrap-token": str(BOOTSTRAP_TOKEN),
        "labels": [f"{name}={value}" for name, value in host.labels.items()],
    }
    if options.user:
        settings["task-nice"] = 0  # the priority that cron gives
    if options.bind:
        settings["bind"] = options.bind
    if options.join:
        settings["join"] = options.join
    comment = "# `prime config sample` lists all settings. After a change, run `systemctl restart prime`.\n"
    return comment + toml_of(settings)


def toml_of(settings: dict[str, object]) -> str:
    """Return settings as the lines of a file."""
    return "".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in settings.items())


def unit_text(shipped: str, options: Options, program: Path) -> str:
    """Return the systemd unit. --user lifts its restrictions, since scripts may call `sendmail` or write anywhere."""
    text = shipped.replace(f"\nExecStart={USUAL_PROGRAM} ", f"\nExecStart={program} ")
    if not options.user:
        return text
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
