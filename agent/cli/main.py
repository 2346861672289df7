"""The `prime` command line program, also installed as `optimus`."""

from __future__ import annotations

import atexit
import gc
import os
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from agent import __version__
from agent.cli.lazy import LazyGroup, words_of
from agent.cli.systems import WORDS, explained
from agent.cli.terminal.hints import hinted
from agent.cli.terminal.streams import INTERRUPTED, ending, guarded
from agent.util.collector import SURVIVORS_MAX
from agent.util.wording import wording_scope

USAGE: Final = 2
PASSED: Final = "PRIME_OPTIMUS_PASSED"  # paths of the `optimus` programs that did not know this command
EXIT_CODES: Final = (
    "Exit codes: 0 ok, 1 the run failed, 2 usage error, 3 no agent can be reached, 4 an agent rejected the request, "
    "5 a plan has changes, 74 the output cannot be written, 130 interrupted, 141 output pipe closed."
)
SECTIONS: Final = {
    "Everyday commands": {
        "init": ("agent.cli.commands.init:init", "Create a project folder with a job and its test"),
        "dev": ("agent.cli.commands.dev:dev", "Run a development cluster with the current project"),
        "job": ("agent.cli.commands.job:job", "Check and run jobs; `job apply` deploys them"),
        "run": ("agent.cli.commands.run:run", "Show, cancel and retry runs"),
        "problems": ("agent.cli.commands.problems:problems", "Show what is wrong, and how to repair it"),
    },
    "Load and repair days of data": {
        "days": ("agent.cli.commands.day_grid:days", "Show which days are complete, missing or stale"),
        "repair": ("agent.cli.commands.repair:repair", "Rerun missing days in dependency order"),
        "backfill": ("agent.cli.commands.backfill:backfill", "Load past days in dependency order"),
    },
    "Look at data and schedules": {
        "open": ("agent.cli.commands.open:open_console", "Open the web UI in a browser"),
        "table": ("agent.cli.commands.table:table", "Tables: how complete they are, and their lineage"),
        "schedule": ("agent.cli.commands.schedule:schedule", "When jobs have run, and when they run next"),
        "approval": ("agent.cli.commands.approval:approval", "Pending approval requests"),
        "event": ("agent.cli.commands.notification:event", "Undelivered notifications"),
        "mcp": ("agent.cli.assistant.command:mcp", "Let an assistant read problems, runs, logs and tables"),
    },
    "Work on a project": {
        "test": ("agent.cli.commands.test:test", "Run the project's tests"),
        "secret": ("agent.cli.commands.catalog:secret", "Passwords and keys for jobs; `secret set` stores one"),
        "files": ("agent.cli.commands.files:files", "Files that jobs keep between runs"),
        "partition": ("agent.cli.commands.partition:partition", "Keys of partitioned jobs, such as customers"),
        "project": ("agent.cli.commands.catalog:project", "Projects: variables, presets, namespaces"),
        "plugin": ("agent.cli.commands.catalog:plugin", "Plugins for tasks and hooks"),
        "pool": ("agent.cli.commands.pool:pool", "Pools: concurrency limits shared between jobs"),
        "schema": ("agent.cli.commands.schema:schema", "Print the JSON Schema of job files, for editors"),
        "cron": ("agent.cli.cron.command:cron", "Move from cron; `cron import` converts a crontab"),
        "capture": ("agent.cli.commands.capture:capture", "Print the script that reads a running Airflow"),
        "replay": ("agent.cli.commands.replay:replay", "Rerun a job for past ticks"),
    },
    "Sign in and manage access": {
        "login": ("agent.cli.commands.login:login", "Sign in with SSO"),
        "logout": ("agent.cli.commands.login:logout", "Sign out"),
        "context": ("agent.cli.commands.context:context", "Saved cluster connections and tokens"),
        "token": ("agent.cli.commands.token:token", "API tokens"),
        "session": ("agent.cli.commands.session:session", "User and CI sessions"),
        "access": ("agent.cli.commands.access:access", "Permissions and namespace policies"),
        "audit": ("agent.cli.commands.audit:audit", "Audit log: who changed what"),
    },
    "Operate a cluster": {
        "install": ("agent.cli.commands.install:install", "Set up an agent as a systemd service"),
        "agent": ("agent.cli.commands.agent:agent", "Run an agent"),
        "cluster": ("agent.cli.commands.cluster:cluster", "Agents, limits, snapshots and the cluster key"),
        "config": ("agent.cli.commands.config:config", "Agent settings"),
        "wal": ("agent.cli.commands.wal:wal", "Inspect a stopped agent's write-ahead log"),
    },
    "Other commands": {
        "help": ("agent.cli.commands.help:show_help", "Read the manual"),
        "completion": ("agent.cli.main:completion", "Print a shell completion script"),
        "version": ("agent.cli.main:version", "Print the version"),
    },
}
COMMANDS: Final = {name: place for section in SECTIONS.values() for name, (place, _text) in section.items()}
LONG_LIVED: Final = frozenset({"agent", "dev", "mcp"})  # these keep the default garbage collection

FOREIGN: Final = frozenset({"help", "init"})  # commands of Optimus that do something else than those of prime
EQUIVALENTS: Final = {
    "serve": "agent start",
    "project register": "project apply",
    "project describe": "project show",
    "namespace register": "project apply",
    "namespace describe": "project show",
    "namespace list": "project show",
    "job replace-all": "job apply",
    "job refresh": "job apply",
    "job run-input": "job compile",
    "job inspect": "job graph",
    "job list-runs": "run list --job",
    "replay status": "replay show",
    "plugin install": "plugin apply",
}
"""Commands of Optimus, and those of prime that do the same (docs/from-optimus.md)."""


def _warn_of_shared_files(folder: Path) -> None:
    """Warn if prime-client is installed as well, because it overwrites or removes the files in `prime/`."""
    names: list[str] = []
    with suppress(OSError):
        names = os.listdir(folder)  # noqa: PTH208  each command does it
    if any(name.startswith("prime_client-") for name in names):
        click.echo(
            "warning: the prime-client package is also installed and shares files with prime-engine. Remove both "
            "with `pip uninstall prime-client prime-engine`, then reinstall prime from its clone or wheel",
            err=True,
        )


class Program(LazyGroup):
    """The root command group. It guards the output and gives each early exit its own exit code."""

    def main(self, *args: Any, **extra: Any) -> Any:
        """Run the program as click does, with guarded output."""
        if "bash_complete" in (os.environ.get(f"_{name}_COMPLETE") for name in ("PRIME", "OPTIMUS")):
            from agent.cli.completion import join_words

            join_words(os.environ)
        with guarded(), ending(), explained():
            return super().main(*args, **extra)

    def make_context(self, *args: Any, **extra: Any) -> click.Context:
        """Create the context as click does, but without click's exit code 1 for a closed pipe."""
        with ending():
            return super().make_context(*args, **extra)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments as click does, and keep them."""
        ctx.meta[WORDS] = list(args)
        return super().parse_args(ctx, args)

    def list_commands(self, _ctx: click.Context) -> list[str]:
        """Return all command names, in the order of their sections."""
        return list(COMMANDS)

    def format_commands(self, _ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the command list of `--help` in sections, without importing the commands."""
        width = max(map(len, COMMANDS))
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name, (_place, text) in commands.items()])

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands before the options, which a newcomer does not need."""
        self.format_commands(ctx, formatter)
        click.Command.format_options(self, ctx, formatter)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command as click does. See `make_context`."""
        try:
            with ending(), wording_scope():
                _warn_of_shared_files(Path(__file__).parents[2])
                return super().invoke(ctx)
        except click.exceptions.NoArgsIsHelpError:
            raise
        except click.UsageError as error:
            own = _own_option(error) if isinstance(error, click.NoSuchOption) else ""
            message = f"{error.message} Use {own}." if own else error.format_message()
            raise click.UsageError(hinted(message), error.ctx) from None


def _own_option(error: click.NoSuchOption) -> str:
    """Return the command's equivalent of another tool's option, or ""."""
    from prime._habits import equivalent

    own = equivalent("option", error.option_name)
    params = error.ctx.command.params if error.ctx else ()
    return own if any(own.partition(" ")[0] in option.opts for option in params) else ""


@click.group(cls=Program, lazy=COMMANDS, epilog=EXIT_CODES, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, message="prime %(version)s")
def cli() -> None:
    """prime is an orchestrator for data pipelines. It runs Python, SQL, dbt, scripts and containers in dependency
    order, on a schedule or on demand, retries failures, and repairs past days.
    """


@click.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a shell completion script. To use it: eval "$(prime completion bash)"."""
    from click.shell_completion import get_completion_class

    name = click.get_current_context().find_root().info_name or "prime"
    kind = get_completion_class(shell)
    assert kind is not None
    click.echo(kind(cli, {}, name, f"_{name.upper()}_COMPLETE").source())


@click.command()
def version() -> None:
    """Print the version."""
    click.echo(f"prime {__version__}")


def main(name: str = "prime") -> None:
    """The entry point `prime`."""
    atexit.register(gc.freeze)  # else the exit searches all modules for cycles, which takes a sixth of a command
    if LONG_LIVED.isdisjoint(words_of(sys.argv[1:])[:1]):
        gc.set_threshold(SURVIVORS_MAX)  # imports create many objects and hardly any garbage
    try:
        cli(prog_name=name)
    except SystemExit as end:
        if end.code == INTERRUPTED:  # Ctrl-C can leave an object half built, so that its finalizer fails
            sys.unraisablehook = lambda _error: None
        raise


def optimus() -> None:
    """The entry point `optimus`. Unknown commands go to the next `optimus` on PATH, the original client."""
    words = words_of(sys.argv[1:])
    if words and not knows(words):
        _hand_over(words)
    main("optimus")


def knows(words: list[str]) -> bool:
    """Return whether `optimus` runs this command itself, including the subcommand if one is given."""
    context = click.Context(cli)
    if words[0] in FOREIGN or words[0] not in cli.list_commands(context):
        return False
    command = cli.get_command(context, words[0])
    if not isinstance(command, click.Group) or len(words) < 2:
        return True
    return words[1] in command.list_commands(context)


def _hand_over(words: list[str]) -> None:
    """Replace this process with the next `optimus` on PATH. Exits with code 2 if there is none."""
    requested = " ".join(words[:2])
    passed = [program for program in os.environ.get(PASSED, "").split(os.pathsep) if program]
    own = [str(Path(program).resolve()) for program in (sys.argv[0], Path(sys.executable).parent / "optimus")]
    following = _next_optimus({*passed, *own})
    if following is None:
        message = f"prime does not support `optimus {requested}`, and no other `optimus` was found on PATH"
        instead = EQUIVALENTS.get(requested) or EQUIVALENTS.get(words[0]) or (words[0] if words[0] in FOREIGN else "")
        hint = f"Use `prime {instead}`" if instead else "`optimus --help` lists the commands of prime"
        click.echo(f"error: {message}. {hint}", err=True)
        raise SystemExit(USAGE)
    os.environ[PASSED] = os.pathsep.join([*passed, *own])
    try:
        os.execv(following, [following, *sys.argv[1:]])  # noqa: S606  the original client, with the user's own arguments
    except OSError as error:
        click.echo(f"error: cannot run {following}: {error.strerror}", err=True)
        raise SystemExit(USAGE) from error


def _next_optimus(passed: Collection[str]) -> str | None:
    """Return the first `optimus` on PATH that was not tried yet. Another prime would hand the command back."""
    import shutil

    for folder in os.environ.get("PATH", "").split(os.pathsep):
        program = shutil.which("optimus", path=folder)
        if program is not None and str(Path(program).resolve()) not in passed:
            return program
    return None


if __name__ == "__main__":
    main()
