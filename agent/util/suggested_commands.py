"""The commands that prime suggests. They stay structured until `str()` renders them for a shell."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec.structs import replace


class Verb(StrEnum):
    """A subcommand of `prime`."""

    REPAIR = "repair"
    BACKFILL = "backfill"
    REPLAY = "replay create"
    RETRY = "run retry"
    MARK = "run mark"
    IMPORT = "run import"
    DISMISS = "problems dismiss"


class Argument(msgspec.Struct, frozen=True):
    """`--option value` on a command line. `value` is "" for a flag, and `option` is "" for a positional argument."""

    option: str = ""
    value: str = ""

    def __str__(self) -> str:
        """Render the argument, quoted for a shell."""
        option = f"--{self.option}" if self.option else ""
        return shlex.join(filter(None, (option, self.value)))


class SuggestedCommand(msgspec.Struct, frozen=True):
    """`prime VERB SELECTION OPTIONS`. `selection` names the problem, or the jobs and days, that it applies to."""

    verb: Verb
    selection: tuple[Argument, ...] = ()
    options: tuple[Argument, ...] = ()

    def __str__(self) -> str:
        """Render the command, quoted for a shell."""
        return " ".join(map(str, ("prime", self.verb, *self.selection, *self.options)))

    def with_options(self, options: Iterable[Argument]) -> SuggestedCommand:
        """Return the command with more options at its end."""
        return replace(self, options=(*self.options, *options))

    def replacing(self, option: str, arguments: Iterable[Argument]) -> SuggestedCommand:
        """Return the command with other arguments in place of an option in its selection."""
        selection: list[Argument] = []
        for argument in self.selection:
            selection += arguments if argument.option == option else [argument]
        return replace(self, selection=tuple(selection))

    @property
    def option_names(self) -> set[str]:
        """The names of all its options, including those in the selection."""
        return {argument.option for argument in (*self.selection, *self.options) if argument.option}


def positional(*values: str) -> tuple[Argument, ...]:
    """Return a positional argument for each value."""
    return tuple(Argument(value=value) for value in values)


def flags(*names: str) -> tuple[Argument, ...]:
    """Return a flag for each name."""
    return tuple(map(Argument, names))


def stored_option_names(command: str) -> set[str]:
    """Return the `option_names` of a command that was stored in rendered form, as in an announcement."""
    return {word.removeprefix("--") for word in shlex.split(command) if word.startswith("--")}
