"""Agent settings on the command line: the options of `agent start`, and `prime config`."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

import click

from agent.cli.common import RUN_FAILED, F, count, fail, format_option
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import duration_type
from agent.cli.terminal import formatting
from agent.config.settings import SETTINGS, Fault, Setting
from agent.config.types import text_of
from agent.errors import PrimeError

if TYPE_CHECKING:
    from agent.config.settings import AgentConfig
    from agent.config.sources import InvalidSetting, LoadedSettings
    from agent.preflight.findings import Finding

_TIMEOUT_S_MAX: Final = 3600
_TOKEN: Final = SETTINGS["bootstrap_token"].flag
FILE: Final = click.argument("file", required=False, type=click.Path())


def settings_options(command: F) -> F:
    """Add --config and an option for each setting. The value of an omitted option is None."""
    for setting in reversed(SETTINGS.values()):
        command = _option(setting)(command)
    text = "Settings file. Default: /etc/prime/prime.toml, if it exists. '' means no file."
    return click.option("--config", "file", type=click.Path(), help=text)(command)


def _option(setting: Setting) -> Callable[[F], F]:
    text = f"{setting.help} [default: {setting.default_text}]" if setting.default_text else setting.help
    if bool in setting.kind.types:
        return click.option(
            f"{setting.flag}/--no-{setting.key}", setting.field, default=None, hidden=setting.hidden, help=text
        )
    choices = setting.kind.choices
    complete = (
        (lambda _ctx, _option, typed: [choice for choice in choices if choice.startswith(typed)]) if choices else None
    )
    return click.option(
        setting.flag,
        setting.field,
        metavar=setting.kind.shape,
        hidden=setting.hidden,
        help=text,
        shell_complete=complete,
    )


def read_settings(file: str | None, flags: Mapping[str, object]) -> LoadedSettings:
    """Return all settings of an agent that is started here with these flags. A flag that is None has no effect."""
    from agent.config.sources import choose_file, gather

    values = {name: text for name, value in flags.items() if (text := text_of(value)) is not None}
    settings = gather(values, os.environ, choose_file(file, os.environ))
    for fault in _part_faults(settings.config):
        settings.add(fault)
    return settings


def data_dir_here() -> Path:
    """Return the data directory of the agent that the environment or the default settings file describes."""
    from agent.config.sources import choose_file, gather

    return gather({}, os.environ, choose_file(None, os.environ)).config.data_dir


def _part_faults(config: AgentConfig) -> Iterator[Fault]:
    """Yield the faults that only the agent's parts can detect. Nothing has been written to disk yet."""
    from agent.api.tls import certificate
    from agent.backup.snapshot_store import SnapshotStore
    from agent.config.secret_sources import read_sources
    from agent.executor_registry import known_executors
    from agent.jobspec.yaml_document import nearest
    from agent.security import keyring, token_file
    from agent.security.cluster_keys import KeyRing
    from agent.store.archive import Archive
    from agent.store.errors import MirrorError

    available = known_executors()
    if not config.executors:
        yield Fault(("executors",), f"at least one executor is required{nearest('', available)}")
    for name in config.executors:
        if name not in available:
            yield Fault(("executors",), f"unknown executor {name!r}{nearest(name, available)}")
    checks: dict[str, Callable[[], object]] = {
        "cluster_key": lambda: KeyRing.open(Path(config.cluster_key)),
        "secret_key": lambda: Path(config.secret_key).exists() and keyring.Keyring.open(Path(config.secret_key), False),
        "secret_sources": lambda: read_sources(Path(config.secret_sources)),
        "bootstrap_token": lambda: token_file.read(Path(config.bootstrap_token), _TOKEN),
        "tls_cert": lambda: certificate(config),
        "log_archive": lambda: Archive(config.log_archive, "", 1),
        "backup_to": lambda: SnapshotStore(config.backup_to),
        "database": lambda: _check_database(config.database),
    }
    for name, check_part in checks.items():
        if getattr(config, name):
            try:
                check_part()
            except (PrimeError, MirrorError, ValueError, OSError) as error:
                yield Fault((name,), str(error).removeprefix(f"{_TOKEN}: "))


def _check_database(url: str) -> None:
    from agent.store.mirror.mirror import open_database  # only an agent with a database needs its libraries

    open_database(url)


@click.group(cls=LazyGroup)
def config() -> None:
    """Inspect agent settings from `agent start` options, PRIME_<OPTION> variables and the settings file."""


@config.command()
@FILE
@click.option("--strict", is_flag=True, help="Exit with 1 on warnings too.")
@click.option(
    "--offline", is_flag=True, help="Do not connect to engines, the database, the archive or the backup store."
)
@click.option(
    "--timeout",
    default="15s",
    show_default=True,
    type=duration_type(least_s=1e-6, most_s=_TIMEOUT_S_MAX),
    help="Timeout for each check.",
)
@format_option
def check(file: str | None, timeout: float, *, strict: bool, offline: bool) -> None:
    """Check the agent settings, this host, and the configured services.

    FILE is the file you pass to `agent start --config`. Invalid settings give exit code 1. Problems with the kernel,
    limits, data directory, keys, engines, database, archive or backups are warnings. Run this as the agent's user.

    The check does not start an agent or leave changes behind. It reads each `secret-sources` entry once, running any
    command.
    """
    settings = read_settings(file, {})
    if settings.errors:
        _show_findings(settings, [], strict=strict)
    from agent.preflight.checks import checks_of, run_checks

    report = run_checks(checks_of(settings, offline=offline), timeout)
    try:
        _show_findings(settings, report.findings, strict=strict)
    except SystemExit as end:
        if report.hangs:  # Python would wait for the threads of that check
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(RUN_FAILED if end.code else 0)
        raise


def _show_findings(settings: LoadedSettings, of_checks: list[tuple[str, Finding]], *, strict: bool) -> NoReturn:
    """Print the findings of the settings and of the checks, and exit."""
    from agent.preflight.findings import Finding, Level

    locked = [] if settings.errors else _locked_out(settings)
    founds = not settings.config.join  # otherwise another agent of the cluster may create the first token
    of_settings = {
        Level.ERROR: [*settings.errors, *(locked if founds else ())],
        Level.WARNING: [*settings.unrecognized, *settings.misleading, *(() if founds else locked)],
    }
    found = [("settings", Finding(one.where, one.reason, level)) for level in of_settings for one in of_settings[level]]
    errors, warnings, notes = (
        [
            {"where": one.where, "message": one.message, "area": area}
            for area, one in found + of_checks
            if one.level is level
        ]
        for level in Level
    )
    if formatting.wants_document():
        formatting.show_json({"errors": errors, "warnings": warnings, "notes": notes})
        raise SystemExit(RUN_FAILED if errors or (strict and warnings) else 0)
    for prefix, views in (("note: ", notes), ("warning: ", warnings), ("", errors)):
        for view in views:
            formatting.note(f"{prefix}{view['where']}: {view['message']}")
    if settings.errors:
        fail(f"an agent would not start: {count(len(settings.errors), 'error')}", RUN_FAILED)
    if locked and founds:
        fail("the agent would start, but no user could log in", RUN_FAILED)
    if errors:
        fail(f"an agent would start, but {count(len(errors), 'secret')} cannot be read", RUN_FAILED)
    source = settings.file or "the environment"
    warned = f"the settings are valid; {count(len(warnings), 'warning')}"
    if strict and warnings:
        fail(f"{source}: {warned}", RUN_FAILED)
    fails_here = any(one.level is Level.WARNING for _area, one in of_checks)
    click.echo(f"{source}: {warned if fails_here else 'an agent can start with it'}")
    raise SystemExit(0)


def _locked_out(settings: LoadedSettings) -> list[InvalidSetting]:
    """Return a problem if a new agent needs tokens of its users, and none of them can create the first one."""
    from agent.api.access_policy import Access
    from agent.config.sources import InvalidSetting

    config = settings.config
    if config.bootstrap_token or not Access.of(config).tokens_required or _has_cluster(config.data_dir):
        return []
    cause = "run_as" if config.run_as else "http"
    reason = (
        "every request requires a token, but none exists yet. Create one with `prime token bootstrap --out FILE`, and "
        f"pass the file with {_TOKEN}"
    )
    return [InvalidSetting(settings.where(cause), reason)]


def _has_cluster(data_dir: Path) -> bool:
    """Return whether an agent has started there, and so may have tokens. Also true if this user cannot see that."""
    from agent.store.identity import FILE

    try:
        (data_dir / FILE).stat()
    except FileNotFoundError:
        return False
    except OSError:
        pass
    return True


@config.command()
@FILE
@format_option
def show(file: str | None) -> None:
    """Show each effective agent setting and its source, with passwords hidden."""
    settings = read_settings(file, {})
    rows = [
        (setting.key, setting.shown(getattr(settings.config, setting.field)), settings.where(setting.field))
        for setting in SETTINGS.values()
        if not setting.hidden
    ]
    head = ("key", "value", "from")
    document = {"settings": [dict(zip(head, row, strict=True)) for row in rows]}
    formatting.output(document, lambda _: formatting.table(head, rows))
    for problem in (*settings.unrecognized, *settings.misleading, *settings.errors):
        formatting.note(str(problem))


@config.command()
def sample() -> None:
    """Print a settings file with every setting, for /etc/prime/prime.toml."""
    from agent.config import sources

    click.echo("\n".join(sources.sample()))
