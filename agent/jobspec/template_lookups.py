"""Mappings for templates that record what was read: secrets, and outputs of tasks. Not every run has all of them.

So a message can name the cause: a missing secret, an instance that comes later, or an output that was not written.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, Protocol

from agent.jobspec.errors import Code
from agent.jobspec.yaml_document import nearest

MASK: Final = "***"
SECRET_ROOTS: Final = ("secret", "partition_secret")  # the template variables that contain secrets


class Masked(Mapping[str, str]):
    """Replaces the secrets in texts that are shown or stored: `***` for each existing name.

    Args:
        names: the existing names; None = any name exists (for rendering without an agent).

    Attributes:
        was_read: whether a text may depend on a secret.
    """

    def __init__(self, names: frozenset[str] | None = None) -> None:
        self._names = names
        self.was_read = False

    def __getitem__(self, name: str) -> str:
        self.was_read = True
        if self._names is not None and name not in self._names:
            raise KeyError(name)
        return MASK

    def __contains__(self, name: object) -> bool:
        self.was_read = True
        return self._names is None or name in self._names

    def __iter__(self) -> Iterator[str]:
        self.was_read = True
        return iter(self._names or ())

    def __len__(self) -> int:
        self.was_read = True
        return len(self._names or ())


class Secrets(Mapping[str, str]):
    """The secrets, with a record of missing ones that a text reads, so that all of them can be reported at once.

    Attributes:
        assumed: missing names for which `***` is returned.
    """

    def __init__(self, given: Mapping[str, str]) -> None:
        self._given = given
        self.assumed: set[str] = set()
        self._missed: str | None = None

    def __getitem__(self, name: str) -> str:
        return MASK if name in self.assumed else self._given[name]

    def __contains__(self, name: object) -> bool:
        if name in self.assumed or name in self._given:
            return True
        self._missed = str(name)
        return False

    def missed(self) -> str | None:
        """Return the last missing name that was read since the last call, or None."""
        name, self._missed = self._missed, None
        return name

    def __iter__(self) -> Iterator[str]:
        return iter(self._given)

    def __len__(self) -> int:
        return len(self._given)


class PartitionSecrets(Mapping[str, str]):
    """One key's secrets, without their suffix. TOKEN reads TOKEN__ACME, and never falls back to the shared TOKEN."""

    def __init__(self, secrets: Mapping[str, str], suffix: str) -> None:
        self._secrets = secrets
        self._suffix = suffix

    def __getitem__(self, name: str) -> str:
        return self._secrets[name + self._suffix]

    def __contains__(self, name: object) -> bool:
        return f"{name}{self._suffix}" in self._secrets

    def __iter__(self) -> Iterator[str]:
        return (name.removesuffix(self._suffix) for name in self._secrets if name.endswith(self._suffix))

    def __len__(self) -> int:
        return sum(1 for _name in self)


@dataclass(frozen=True, slots=True)
class TaskOutputs:
    """The outputs of an instance.

    Attributes:
        note: why there are none, or not all; "" = no remark.
        results: of a task with `for_each`: for each value its item, state and outputs, and what it has left.
        left: what its attempts have left, if it has not succeeded.
        skipped_by_condition: its `when` was false.
    """

    values: Mapping[str, object]
    note: str = ""
    results: tuple[Mapping[str, object], ...] | None = None
    left: Mapping[str, object] = field(default_factory=dict)
    skipped_by_condition: bool = False


@dataclass(slots=True)
class TemplateAccessLog:
    """What one text has read of `.tasks`, to explain an error in it.

    Attributes:
        instance: the last name that is not an instance before the one that is rendered.
        output: (instance, output) of the last output that does not exist.
        guessed: a value was read that exists only in a run.
    """

    instance: str | None = None
    output: tuple[str, str] | None = None
    guessed: bool = False


class InstanceOrder(Protocol):
    """The order of a run's instances, as `bundle.Precedence` implements it."""

    names: frozenset[str]

    def is_before(self, earlier: str, name: str) -> bool:
        """Return whether `earlier` is decided before the instance `name`."""

    def before(self, name: str) -> frozenset[str]:
        """Return everything that is decided before an instance."""


class Tasks(Mapping[str, object]):
    """`.tasks` as one instance sees it: the earlier instances of its run, each with its outputs.

    Attributes:
        reads: what was read since this attribute was last replaced.
        skipped_outputs: replaces the outputs of an instance whose `when` was false. By default, it has none.
    """

    def __init__(
        self,
        name: str,
        precedence: Callable[[], InstanceOrder],
        outputs: Mapping[str, TaskOutputs] | None,
        for_each: Callable[[str], bool] = lambda _name: False,
    ) -> None:
        """Create the mapping.

        Without a run every output exists, and its value is the text of the action that reads it.

        Args:
            name: the instance that is rendered.
            precedence: returns the order of the run's instances. It is called only if a template reads `.tasks`.
            outputs: None = there is no run yet.
            for_each: returns whether a task has an instance for each value of a list.
        """
        self._for_each = for_each
        self._name = name
        self._get_precedence = precedence
        self._outputs = outputs
        self.reads = TemplateAccessLog()
        self.skipped_outputs: Mapping[str, object] | None = None

    @cached_property
    def _precedence(self) -> InstanceOrder:
        return self._get_precedence()

    @cached_property
    def _before(self) -> list[str]:
        return sorted(self._precedence.before(self._name))

    def __getitem__(self, name: str) -> object:
        if not self._precedence.is_before(name, self._name):
            raise KeyError(name)
        if self._outputs is None:
            guessed = _Placeholders(f"{name}.outputs", self._guess)
            listed = {"results": guessed} if self._for_each(name) else {}
            return {"outputs": guessed, "left": _Placeholders(f"{name}.left", self._guess), **listed}
        found = self._outputs[name]
        values, left = (_Outputs(each, lambda key: self._lacks(name, key)) for each in (found.values, found.left))
        results = {} if found.results is None else {"results": found.results}
        if found.skipped_by_condition and self.skipped_outputs is not None:
            return {"outputs": self.skipped_outputs, "left": left, **results}
        return {"outputs": values, "left": left, **results}

    def __contains__(self, name: object) -> bool:
        if isinstance(name, str) and self._precedence.is_before(name, self._name):
            return True
        self.reads.instance = str(name)
        return False

    def __iter__(self) -> Iterator[str]:
        return iter(self._before)

    def __len__(self) -> int:
        return len(self._before)

    def _guess(self) -> None:
        self.reads.guessed = True

    def _lacks(self, name: str, key: str) -> None:
        self.reads.output = (name, key)

    def later_instance_reason(self, key: str | None) -> str | None:
        """Return why an error at this key may not occur in a later instance; None = it would.

        This is the case if the text reads outputs of an instance that comes later. After a failed `index` the key is
        that of the next step, `outputs`.
        """
        name = self.reads.instance
        if name is None or key not in (name, "outputs", "left") or name not in self._precedence.names:
            return None
        return f"{name}, whose outputs it reads, does not come before it; before it: {', '.join(self) or 'none'}"

    def code(self, key: str | None) -> Code:
        """Return the code of an error at this key."""
        is_output = self.reads.output is not None and self.reads.output[1] == key
        return Code.NO_OUTPUT if is_output else Code.OTHER

    def why(self, key: str | None) -> str:
        """Return the end of the message about an error at this key. It is "" if the error does not concern outputs."""
        name = self.reads.instance
        if name is not None and key in (name, "outputs", "left"):
            late = self.later_instance_reason(key)
            return f"; {late}" if late else f"; the run has no instance {name!r}{nearest(name, self._precedence.names)}"
        if self.reads.output is None or self.reads.output[1] != key or self._outputs is None:
            return ""
        task = self.reads.output[0]
        found = self._outputs[task]
        known = {**found.left, **found.values}
        return f"; {task} has no output {key!r}{nearest(key, known)}{f' ({found.note})' if found.note else ''}"


class _Outputs(Mapping[str, object]):
    """The outputs of an instance. missed: called with each missing name that is read."""

    def __init__(self, values: Mapping[str, object], missed: Callable[[str], None]) -> None:
        self._values = values
        self._missed = missed

    def __getitem__(self, name: str) -> object:
        return self._values[name]

    def __contains__(self, name: object) -> bool:
        if name in self._values:
            return True
        self._missed(str(name))
        return False

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)


class _Placeholders(Mapping[str, str]):
    """Placeholders for the outputs of an instance before the run. on_access: called at each access."""

    def __init__(self, path: str, on_access: Callable[[], None]) -> None:
        """Create them. path: such as `load.outputs`."""
        self._path = path
        self._on_access = on_access

    def __getitem__(self, name: str) -> str:
        self._on_access()
        return f"{{{{ .tasks.{self._path}.{name} }}}}"

    def __contains__(self, name: object) -> bool:
        self._on_access()
        return True

    def __iter__(self) -> Iterator[str]:
        self._on_access()
        return iter(())

    def __len__(self) -> int:
        self._on_access()
        return 0
