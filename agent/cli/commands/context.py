"""`prime context`: the clusters that a user works with, each with its agents, token and CA."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from agent.cli.common import USAGE, exit_on, fail, format_option
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from agent.errors import ConfigError

if TYPE_CHECKING:
    from agent.cli.connection.context_file import Contexts

NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
LAST: Final = 4  # characters at the end of a token that are shown, as in `prime token list`


@click.group(cls=LazyGroup)
def context() -> None:
    """Manage cluster connections. A context stores a cluster's agents, its CA and your token.

    The built-in `default` context uses the local agent and the token in ~/.config/prime/token.
    """


@context.command("list")
@format_option
def list_contexts() -> None:
    """List all contexts. A star marks the current one."""
    from agent.cli.connection import context_file, target

    with exit_on(ConfigError):
        contexts = context_file.read()
        has_token = context_file.token_path().is_file()
    default = {
        "name": context_file.DEFAULT,
        "hosts": [target.DEFAULT_HOST],
        "token": str(context_file.token_path()) if has_token else "",
        "ca": "",
    }
    others = [
        {"name": name, "hosts": list(one.hosts), "token": one.bearer and f"...{one.bearer[-LAST:]}", "ca": one.ca}
        for name, one in sorted(contexts.by_name.items())
    ]
    rows: list[dict[str, Any]] = [{**row, "current": row["name"] == contexts.current} for row in (default, *others)]
    formatting.output({"contexts": rows}, lambda _: _show_contexts(rows))


def _show_contexts(rows: list[dict[str, Any]]) -> None:
    formatting.table(
        ["", "CONTEXT", "AGENTS", "TOKEN", "CA"],
        [("*" if row["current"] else "", row["name"], ",".join(row["hosts"]), row["token"], row["ca"]) for row in rows],
    )


@context.command()
@click.argument("name", shell_complete=lambda _ctx, _param, typed: _names(typed))
def use(name: str) -> None:
    """Switch to a context. Commands use its cluster unless you pass --host or --context."""
    from agent.cli.connection.context_file import DEFAULT, changing

    with exit_on(ConfigError), changing() as contexts:
        if name != DEFAULT:
            _require(contexts, name)
        contexts.current = name
    click.echo(f"commands use the context {name}")


@context.command()
@click.argument("name")
@click.argument("hosts", metavar="URL[,URL...]")
@click.option("--token-file", metavar="FILE", help="File containing your token, or - for stdin.")
@click.option(
    "--ca", "ca_file", type=click.Path(dir_okay=False, exists=True, resolve_path=True), help="CA certificate file."
)
@click.option("--replace", is_flag=True, help="Replace an existing context with this name.")
def add(name: str, hosts: str, token_file: str | None, ca_file: str | None, *, replace: bool) -> None:
    """Add a cluster. One agent is enough, because the others are discovered automatically.

    The token is copied into ~/.config/prime/contexts.json, which only you can read.
    """
    from agent.cli.connection import target
    from agent.cli.connection.context_file import DEFAULT, Context, changing

    if not NAME.fullmatch(name) or name == DEFAULT:
        fail(f"invalid name {name!r}: expected at most 63 letters, digits and '._-', and not {DEFAULT!r}", USAGE)
    with exit_on(ConfigError):
        urls = target.read_hosts(hosts)
        token = _read_token(token_file) if token_file is not None else ""

    with exit_on(ConfigError), changing() as contexts:
        if name in contexts.by_name and not replace:
            fail(f"context {name} already exists; use --replace to overwrite it", USAGE)
        contexts.by_name[name] = Context(tuple(urls), token, ca_file or "")
    click.echo(f"added {name}; `prime context use {name}` makes it the current one")


@context.command()
@click.argument("name", shell_complete=lambda _ctx, _param, typed: _names(typed))
def remove(name: str) -> None:
    """Remove a context and its token. Removing the current context switches to `default`."""
    from agent.cli.connection.context_file import DEFAULT, changing

    with exit_on(ConfigError), changing() as contexts:
        _require(contexts, name)
        del contexts.by_name[name]
        if contexts.current == name:
            contexts.current = DEFAULT
    click.echo(f"removed {name}")


def _read_token(file: str) -> str:
    from agent.security import token_file

    if file != "-":
        return token_file.read(Path(file), "--token-file")
    text = click.prompt("Token", hide_input=True, err=True) if sys.stdin.isatty() else sys.stdin.read()
    return token_file.check(text.strip(), "the input")


def _require(contexts: Contexts, name: str) -> None:
    from agent.jobspec.yaml_document import nearest

    if name not in contexts.by_name:
        fail(f"unknown context {name!r}{nearest(name, sorted(contexts.by_name))}", USAGE)


def _names(typed: str) -> list[str]:
    """Return the names that begin with a text, for shell completion."""
    from agent.cli.connection import context_file

    try:
        return [name for name in (context_file.DEFAULT, *context_file.read().by_name) if name.startswith(typed)]
    except ConfigError:
        return []
