"""Go's text/template, byte for byte, with the functions of Optimus: `render(source, context, partials) -> text`.

    lexer, parser           text to trees
    executor                trees and a context to text
    budget                  limits the work of both
    functions, methods      what templates can call
    dialects                truth values and comparisons, which are stricter in conditions
    quoting                 values as JSON, as words of a shell and as values of SQL
    reads, flow             what a text reads; what its actions print
    gofmt, gotime, timeparse, literals, values   Go's fmt, time, literals and types

The package is pure: no clock, no file, no network. Times are shown in UTC. A missing key is an error
(missingkey=error).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache

from agent.jobspec.template import nodes
from agent.jobspec.template.budget import Budget
from agent.jobspec.template.dialects import GO, Dialect
from agent.jobspec.template.errors import TemplateError
from agent.jobspec.template.executor import evaluate_action, execute
from agent.jobspec.template.functions import FUNCTIONS
from agent.jobspec.template.literals import WHITE_SPACE, well_formed
from agent.jobspec.template.parser import parse_source

__all__ = ["Budget", "Template", "TemplateError", "evaluate", "join", "parse", "parse_or_empty", "render"]

_NO_PARTIALS: Mapping[str, str | Template] = {}
_CACHED_MAX = 128  # parsed texts in memory: the instances of a job share most texts, and jobs share many values
_CACHED_CHARACTERS_MAX = 64 * 1024  # of each (P12)
_CACHED_STEPS_MAX = 8000  # of parsing each, which bounds the size of its trees


@dataclass(frozen=True, slots=True)
class Template:
    """A parsed template with its definitions, made by `parse`. It is immutable, so it can be stored and shared."""

    name: str
    trees: nodes.Trees

    def bare_constants(self) -> Iterator[tuple[str, int, int]]:
        """Yield each action that is only a constant, such as `{{8}}`: its text, its line and its byte in that line."""
        for tree in self.trees.values():
            for node in nodes.walk(tree.nodes):
                if isinstance(node, nodes.Action) and not node.pipeline.declares and len(node.pipeline.commands) == 1:
                    first, *others = node.pipeline.commands[0].arguments
                    if _is_needless(first) and not others:
                        yield str(first), *tree.source.place(first.position)

    def render(
        self,
        context: Mapping[str, object],
        partials: Mapping[str, str | Template] = _NO_PARTIALS,
        budget: Budget | None = None,
        dialect: Dialect = GO,
    ) -> str:
        """Render the template. Return the text, trimmed as Optimus trims it.

        Args:
            context: the cursor (`.`). Keys are strings. Values are strings, numbers (see `values`),
                booleans, None, datetimes, lists and mappings of these. It is read by `in`, `[]`, `len` and iteration,
                and only where the template reads it.
            partials: the templates that it can call by name, as text or parsed. A definition in the template itself
                takes precedence over one in a partial, and a later partial over an earlier one.
            budget: the limit of the work; None = that of one text.

        Raises:
            TemplateError: a key or template is missing, a value has the wrong type, a partial cannot be parsed, or a
                limit is exceeded.
        """
        budget = budget or Budget()
        trees: dict[str, nodes.Tree] = {}
        for name, partial in partials.items():
            parsed = parse(partial, name, budget) if isinstance(partial, str) else partial
            _associate(trees, parsed.trees)
        _associate(trees, self.trees)
        trees[self.name] = self.trees[self.name]
        return execute(trees, self.name, context, budget, dialect=dialect).strip(dialect.trimmed or WHITE_SPACE)


def _is_needless(operand: nodes.Operand) -> bool:
    """Return whether an operand is a constant that needs no action. Braces and white space do need one."""
    if isinstance(operand, nodes.String):
        return any(map(str.isalnum, operand.value)) and {"{", "}"}.isdisjoint(operand.value)
    return isinstance(operand, nodes.NumberLiteral | nodes.Bool)


def join(partials: Iterable[Template]) -> Template:
    """Join partials into one, which saves work when many texts are rendered with the same ones."""
    trees: dict[str, nodes.Tree] = {}
    for partial in partials:
        _associate(trees, partial.trees)
    return Template("", trees)


def _associate(known: dict[str, nodes.Tree], new: nodes.Trees) -> None:
    if not known:
        known.update(new)  # all at once, as there may be thousands
        return
    for name, tree in new.items():
        if not tree.empty or name not in known:
            known[name] = tree


def parse(source: str, name: str = "main", budget: Budget | None = None) -> Template:
    """Parse a text. Messages and `{{template}}` use `name` for it. Raises TemplateError if it is not a template."""
    budget = budget or Budget()
    template, steps = _small(source, name) if len(source) <= _CACHED_CHARACTERS_MAX else (None, 0)
    if template is None or steps > budget.left:
        return _parse(source, name, budget)
    budget.spend(steps=steps)  # as if it was parsed again: a result must not depend on the cache
    return template


def parse_or_empty(source: str, name: str, budget: Budget) -> Template:
    """Parse a text for a check. One with errors is empty: it reaches the task unchanged, or rendering reports it."""
    try:
        return parse(source, name, budget)
    except TemplateError:
        return parse("", name)


def _parse(source: str, name: str, budget: Budget) -> Template:
    return Template(name, parse_source(well_formed(source), name, FUNCTIONS, budget))


@lru_cache(maxsize=_CACHED_MAX)
def _small(source: str, name: str) -> tuple[Template | None, int]:
    """Return a parsed text and the steps that parsing took. None = it has an error or too many tokens."""
    budget = Budget(_CACHED_STEPS_MAX)
    try:
        return _parse(source, name, budget), _CACHED_STEPS_MAX - budget.left
    except TemplateError:
        return None, 0


def render(
    source: str,
    context: Mapping[str, object],
    partials: Mapping[str, str | Template] = _NO_PARTIALS,
    *,
    name: str = "main",
    budget: Budget | None = None,
) -> str:
    """Parse and render a text, see `Template.render`. Raises TemplateError."""
    budget = budget or Budget()
    return parse(source, name, budget).render(context, partials, budget)


def evaluate(
    source: str,
    context: Mapping[str, object],
    *,
    name: str = "main",
    budget: Budget | None = None,
    dialect: Dialect = GO,
) -> object:
    """Return the value of a text that has one action and nothing else, such as a list. Otherwise render the text.

    In that text, lists and maps are JSON. Raises TemplateError.
    """
    budget = budget or Budget()
    template = parse(source, name, budget)
    found = [node for node in template.trees[name].nodes if not _is_space(node)]
    if len(found) == 1 and isinstance(found[0], nodes.Action) and not found[0].pipeline.declares:
        return evaluate_action(template.trees, name, found[0], context, budget, dialect)
    return execute(template.trees, name, context, budget, as_json=True, dialect=dialect).strip(WHITE_SPACE)


def _is_space(node: nodes.Node) -> bool:
    return isinstance(node, nodes.Text) and not node.text.strip(WHITE_SPACE)
