"""Agent settings on the command line: the options of `agent start`, and `prime config`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from agent.cli import formatting
from agent.cli.common import RUN_FAILED, count, fail, format_option
from agent.cli.lazy import LazyGroup
from agent.config.settings import SETTINGS, Fault, Setting
from agent.config.types import text_of

if TYPE_CHECKING:
    from agent.config.settings import AgentConfig
    from agent.config.sources import InvalidSetting, LoadedSettings

_TOKEN: Final = SETTINGS["bootstrap_token"].flag
F = TypeVar("F", bound=Callable[..., Any])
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
        return click.option(f"{setting.flag}/--no-{setting.key}", setting.field, default=None, help=text)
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
    from agent.config.secret_sources import read_sources
    from agent.errors import PrimeError
    from agent.executor_registry import known_executors
    from agent.jobspec.yaml_document import nearest
    from agent.security import keyring, token_file
    from agent.security.cluster_keys import KeyRing
    from agent.store.archive import Archive
    from agent.store.errors import MirrorError

    available = known_executors()
    if not config.executors:
        yield Fault(("executors",), f"at least one engine is needed{nearest('', available)}")
    for name in config.executors:
        if name not in available:
            yield Fault(("executors",), f"there is no {name!r}{nearest(name, available)}")
    checks: dict[str, Callable[[], object]] = {
        "cluster_key": lambda: KeyRing.open(Path(config.cluster_key)),
        "secret_key": lambda: Path(config.secret_key).exists() and keyring.Keyring.open(Path(config.secret_key), False),
        "secret_sources": lambda: read_sources(Path(config.secret_sources)),
        "bootstrap_token": lambda: token_file.read(Path(config.bootstrap_token), _TOKEN),
        "tls_cert": lambda: certificate(config),
        "log_archive": lambda: Archive(config.log_archive, "", 1),
        "database": lambda: _check_database(config.database),
    }
    for name, check_part in checks.items():
        if getattr(config, name):
            try:
                check_part()
            except (PrimeError, MirrorError, ValueError, OSError) as error:
                yield Fault((name,), str(error).removeprefix(f"{_TOKEN}: "))


def _check_database(url: str) -> None:
    from agent.store.mirror import open_database  # only an agent with a database needs its libraries

    open_database(url)


@click.group(cls=LazyGroup)
def config() -> None:
    """Agent settings: options of `agent start`, variables PRIME_<OPTION>, and a file."""


@config.command()
@FILE
@format_option
def check(file: str | None) -> None:
    """Check the settings that an agent would have here. The exit code is 1 if they have errors.

    FILE is the value for `agent start --config`. No agent is started and nothing is changed. Each of the
    `secret-sources` is read once, which runs its command.
    """
    settings = read_settings(file, {})
    unread = [] if settings.errors else _unread_secrets(settings.config)
    locked = [] if settings.errors else _locked_out(settings)
    founds = not settings.config.join  # otherwise another agent of the cluster may create the first token
    errors = [*settings.errors, *unread, *(locked if founds else ())]
    warnings = [*settings.unrecognized, *settings.misleading, *(() if founds else locked)]
    if formatting.wants_document():
        formatting.show_json({"errors": _views(errors), "warnings": _views(warnings)})
        raise SystemExit(RUN_FAILED if errors else 0)
    for problem in (*warnings, *errors):
        formatting.note(str(problem))
    if settings.errors:
        fail(f"an agent would not start: {count(len(settings.errors), 'error')}", RUN_FAILED)
    if locked and founds:
        fail("the agent would start, but no user could log in", RUN_FAILED)
    if unread:
        fail(f"an agent would start, but {count(len(unread), 'secret')} cannot be read", RUN_FAILED)
    click.echo(f"{settings.file or 'the environment'}: an agent can start with it")


def _unread_secrets(config: AgentConfig) -> list[InvalidSetting]:
    """Read all external secrets once. Return those that have no value."""
    from agent.config.sources import InvalidSetting
    from agent.rendering.external_secrets import failures

    if not config.secret_sources:
        return []
    found = asyncio.run(failures(Path(config.secret_sources)))
    return [InvalidSetting(f"{config.secret_sources}: {place}", reason) for place, reason in found]


def _locked_out(settings: LoadedSettings) -> list[InvalidSetting]:
    """Return a problem if a new agent needs tokens of its users, and none of them can create the first one."""
    from agent.api.access_policy import Access
    from agent.config.sources import InvalidSetting

    config = settings.config
    if config.bootstrap_token or not Access.of(config).tokens_required or _has_cluster(config.data_dir):
        return []
    cause = "run_as" if config.run_as else "http"
    reason = (
        "every request needs a token, and there is none yet. Create one with `prime token bootstrap --out FILE`, and "
        f"name the file with {_TOKEN}"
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


def _views(problems: Iterable[InvalidSetting]) -> list[dict[str, str]]:
    return [{"where": problem.where, "message": problem.reason} for problem in problems]


@config.command()
@FILE
@format_option
def show(file: str | None) -> None:
    """Show each setting that an agent would have here, and its source. Passwords are left out."""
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
