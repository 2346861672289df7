"""Command groups that import a command's module on first use, so that `prime --help` loads nothing else."""

from __future__ import annotations

import importlib
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from agent.cli.other_tools import translated

HOST: Final = "prime.host"  # key of the last --host in the context that all commands share
CONTEXT: Final = "prime.context"
CA: Final = "prime.ca"
ENVIRONMENT: Final = "prime.environment"
IMAGE: Final = "prime.image"
SHARED: Final = {"--environment": ENVIRONMENT, "--host": HOST, "--context": CONTEXT, "--ca": CA}
_IN_PROJECT: Final = re.compile(r"(\w[\w.-]*)/[^/,]+")


class SharedOption(click.Option):
    """An option that may stand before or after each word of a command. The last one counts."""

    def __init__(self, flag: str, **options: Any) -> None:
        key = SHARED[flag]

        def keep(ctx: click.Context, _option: click.Parameter, value: str | None) -> None:
            is_typed = ctx.get_parameter_source(flag[2:]) is click.core.ParameterSource.COMMANDLINE
            if value is not None and (is_typed or key not in ctx.meta):
                ctx.meta[key] = value

        super().__init__([flag], expose_value=False, callback=keep, **options)


def shared_options() -> list[click.Parameter]:
    """Return the options that select an agent."""
    return [
        SharedOption("--host", help="One or more agent URLs, comma-separated.", metavar="URL[,URL...]"),
        SharedOption("--context", help="Cluster to use; see `prime context`.", metavar="NAME"),
        SharedOption("--environment", help="Use this environment's cluster from environments.yaml.", metavar="NAME"),
        SharedOption("--ca", help="CA certificate file (PEM). Default: the system's CAs.", metavar="FILE"),
    ]


def _write_examples(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    from agent.cli.examples import examples_of

    if examples := examples_of(ctx.command_path):
        with formatter.section("Examples"):
            for example in examples:
                formatter.write(f"{'':{formatter.current_indent}}{example}\n")


def _take_project(ctx: click.Context) -> None:
    """Move the project from the command's job names to its --project. Their completion identifies these parameters."""
    completions = {one.name or "": getattr(one, "_custom_shell_complete", None) for one in ctx.command.params}
    of_jobs = [key for key, complete in completions.items() if getattr(complete, "__name__", "") == "applied_jobs"]
    values = {key: value for key in of_jobs if (value := ctx.params.get(key))}
    texts = [text for value in values.values() for text in ([value] if isinstance(value, str) else value)]
    found = [_IN_PROJECT.fullmatch(text) for text in texts if not text.endswith((".yaml", ".yml"))]
    projects = {match and match[1] for match in found}
    if len(projects) != 1 or not (project := projects.pop()) or ctx.params["project"] not in (None, project):
        return
    ctx.params["project"] = project
    for key, value in values.items():
        is_single = isinstance(value, str)
        names = tuple(text.removeprefix(f"{project}/") for text in ([value] if is_single else value))
        ctx.params[key] = names[0] if is_single else names


class Command(click.Command):
    """A command whose help has examples, and whose jobs can be named as PROJECT/JOB."""

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. If all its job names start with the same project, that becomes its --project."""
        if "project" in ctx.params:
            _take_project(ctx)
        return super().invoke(ctx)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the examples, then the epilog."""
        _write_examples(ctx, formatter)
        super().format_epilog(ctx, formatter)


class SectionedCommand(Command):
    """A command whose help groups its options. sections: their flags by heading. The remaining options come last."""

    def __init__(self, *args: Any, sections: Mapping[str, Sequence[str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each group of options under its heading."""
        options = (option for option in self.get_params(ctx) if isinstance(option, click.Option))
        records = ((option, option.get_help_record(ctx)) for option in options)
        rows = {max(option.opts, key=len): record for option, record in records if record is not None}
        groups = {heading: [rows.pop(flag) for flag in flags] for heading, flags in self.sections.items()}
        for heading, group in (*groups.items(), ("Other options", [*rows.values()])):
            with formatter.section(heading):
                formatter.write_dl(group)


class CommandOrGroup(Command):
    """A command that is a group if its first word names a command of that group, and it gets none of `own_options`."""

    def __init__(self, *args: Any, group: click.Group, own_options: Sequence[str], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.group = group
        self._own_options = own_options

    def chosen(self, args: Sequence[str]) -> click.Command:
        """Return the command or the group that takes some arguments."""
        is_own = any(word.partition("=")[0] in self._own_options for word in args)
        return self.group if not is_own and self.group.commands.keys() & words_of(args)[:1] else self

    def make_context(self, info_name: str | None, args: list[str], *more: Any, **extra: Any) -> click.Context:
        """Create the context of the command or of the group."""
        return click.Command.make_context(self.chosen(args), info_name, args, *more, **extra)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options, and the commands of the group."""
        super().format_options(ctx, formatter)
        self.group.format_commands(ctx, formatter)


def words_of(arguments: Sequence[str]) -> list[str]:
    """Return the words of a command line, without options and without the values of the shared options."""
    return [
        word
        for before, word in zip(["", *arguments], arguments, strict=False)
        if not word.startswith("-") and before not in SHARED
    ]


class LazyGroup(click.Group):
    """A command group that takes the shared options.

    Args:
        lazy: the `module:attribute` of each command that is imported on first use.
        otherwise: commands that take what a user may have typed in place of a command.
    """

    command_class = Command

    def __init__(
        self,
        *args: object,
        lazy: Mapping[str, str] | None = None,
        otherwise: Sequence[str] = (),
        **kwargs: object,
    ) -> None:
        super().__init__(*args, **kwargs)  # type: ignore[arg-type]  # passed on unchanged
        self.otherwise = otherwise
        self.lazy = dict(lazy or {})
        self.params += shared_options()

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return all command names, sorted."""
        return sorted([*self.lazy, *super().list_commands(ctx)])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return a command."""
        if cmd_name not in self.lazy:
            return super().get_command(ctx, cmd_name)
        module, _colon, attribute = self.lazy[cmd_name].partition(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands, the everyday ones first. click would sort them by name, and cut their summaries off."""
        from agent.cli.summaries import summaries_of

        with formatter.section("Commands"):
            formatter.write_dl(list(summaries_of(ctx.command_path).items()))

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the examples, then the epilog."""
        _write_examples(ctx, formatter)
        super().format_epilog(ctx, formatter)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a command as click does, also one of another tool.

        For an unknown name, suggest the nearest one, or groups that have it.
        """
        if ctx.parent is None:
            args = translated(args)
        name = args[0] if args else ""
        is_typed = not ctx.resilient_parsing  # during shell completion a message would disturb the user
        if is_typed and name and not name.startswith("-") and name not in self.list_commands(ctx):
            from agent.jobspec.yaml_document import nearest

            root = ctx.find_root()
            found = _elsewhere(root, name)
            in_this_group = [command for command in found if command.startswith(ctx.command_path)]
            matches = [f"`{command}`" for command in in_this_group or found]
            if not _is_misspelt(name, self.list_commands(ctx)):  # a job can have the name of another group's command
                matches += [f"`{root.command_path} {words} {name}`" for words in self.otherwise]
            hint = f"; did you mean {' or '.join(matches)}?" if matches else nearest(name, self.list_commands(ctx))
            ctx.fail(f"unknown command {name!r}{hint}")
        return super().resolve_command(ctx, args)


def _is_misspelt(name: str, commands: Sequence[str]) -> bool:
    """Return whether a word is so close to a command that it is hardly a job: `shwo` is, and `report` is not."""
    from difflib import get_close_matches

    return any(one.startswith(name) for one in commands) or bool(get_close_matches(name[:200], commands, 1, 0.74))


def _elsewhere(root: click.Context, name: str) -> list[str]:
    """Return the commands that are called `name` in any group, and those that other schedulers call so."""
    from prime._habits import equivalent

    assert isinstance(root.command, click.Group)
    groups = {group: root.command.get_command(root, group) for group in root.command.list_commands(root)}
    found = [
        f"{group} {name}"
        for group, command in groups.items()
        if isinstance(command, click.Group) and name in command.list_commands(root)
    ]
    found += equivalent("command", name).split(", ")
    return [f"{root.command_path} {words}" for words in dict.fromkeys(found) if words]
