"""The tables that a task reads, found in its queries as its plugin describes (`asset_parsers`).

A table becomes a resource name, such as `bigquery://shop:raw.orders`. The jobs that write the resource are upstreams of
the task's job.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from agent.jobspec.errors import Position, Problem, Severity
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.template_lookups import MASK
from agent.jobspec.yaml_document import MappingNode, Node, Problems, Scalar, compose, kind_of
from agent.jobspec.yaml_document import Sequence as SequenceNode
from agent.util.encoding import NOT_UTF8, NotUtf8, utf8_text
from agent.util.table_names import WILDCARD

if TYPE_CHECKING:
    from agent.jobspec.tables.sql_tables import Table

KEY: Final = "asset_parsers"
CACHED_MAX: Final = 20_000
QUERY_CHARACTERS_MAX: Final = 256 * 1024  # P12: a megabyte of SQL takes some seconds
QUERIES_CHARACTERS_MAX: Final = 1024 * 1024  # of all queries of a task
SOURCES_MAX: Final = 500  # P12: each agent keeps the names of all resources in memory
NAME_CHARACTERS_MAX: Final = 1000  # P12: of a resource
IN_FOLDER: Final = "/data/in/"
RUN_VALUE: Final = re.compile(r"\{\{[^{}]*\.(item|tasks)\b[^{}]*\}\}", re.IGNORECASE)
"""An action that stays in a rendered text, because its value exists only in a run."""
_ACTION: Final = re.compile(r"\{\{[^{}]*\}\}")
_UNKNOWN: Final = "prime_unknown_value"  # a word that replaces an action
_WORDS: Final = re.compile(r"[^\W\d]+")
_SHIPPED_DIALECT: Final = "duckdb"  # of the plugin `sql`, which every agent and most commands read
_OPTIMUS: Final = {
    "bq": ("bigquery", "bigquery://<CATALOG>:<SCHEMA>.<TABLE>"),
    "maxcompute": ("hive", "maxcompute://<CATALOG>.<SCHEMA>.<TABLE>"),
}
"""The parsers of Optimus: the dialect of each, and how its resources are called."""
_LEFT_OUT: Final = "this parser will not infer any upstream jobs"
_STILL: Final = "no upstream jobs are inferred from this query, but the job's `dependencies` still apply"
_PARTS: Final = ("CATALOG", "SCHEMA", "TABLE")
_WHOLE: Final = "NAME"
_PART: Final = re.compile(r"<([A-Z]+)>")
_PLACEHOLDER: Final = re.compile(r"<([A-Z]+)>|<env\.(\w+)>")
_PATH: Final = re.compile(r"(\.{0,2}/|[a-zA-Z]:\\).+")
_SELECTOR: Final = re.compile(r"\$?((\.\.?([\w-]+|\*))|(\[(\d+|\*|'[^']*'|\"[^\"]*\")\]))+")
_STEP: Final = re.compile(r"(\.\.?)([\w-]+|\*)|\[(\d+|\*|'[^']*'|\"[^\"]*\")\]")


@dataclass(frozen=True, slots=True, kw_only=True)
class AssetParser:
    """Where the queries of a task are, and what their tables are called.

    Attributes:
        dialect: one of `sqlglot`.
        resource: the template of a resource name. `<CATALOG>`, `<SCHEMA>` and `<TABLE>` stand for the parts of a
            table's name. A name with more or fewer parts is no resource. `<NAME>` stands for a whole name with any
            number of parts, and `<env.KEY>` for the task's config value KEY.
        filepath: the asset with the query.
        selector: the path of the query in `filepath`, which is a YAML file; "" = the whole file.
        env: the config value that is the query, or the path of an asset or of a folder of assets.
        dialect_env: the config value that replaces `dialect`, if it is set.
    """

    dialect: str
    resource: str
    filepath: str = ""
    selector: str = ""
    env: str = ""
    dialect_env: str | msgspec.UnsetType = msgspec.UNSET  # left out of bundles, whose hashes then stay the same


def read_asset_parsers(node: Node | None) -> tuple[tuple[AssetParser, ...], tuple[Problem, ...]]:
    """Return the parsers in a plugin's `asset_parsers`, and warnings about those that are left out.

    These are no errors, so that a plugin that was written for Optimus, or is already stored, still loads.
    """
    if node is None:
        return (), ()
    if not isinstance(node, MappingNode):
        message = f"expected a mapping of parsers, got {kind_of(node)}; {_LEFT_OUT}"
        return (), (Problem(*node.position, KEY, message, Severity.WARNING),)
    found: list[AssetParser] = []
    problems: list[Problem] = []
    for name in node.entries:
        own = Problems()
        items = Reader(node, node.position, Reading(own), KEY, KEY).children(name)
        parsers = [read_parser(item, name) for item in items]
        if not own.refused:
            found += parsers
        warnings = (replace(problem, message=f"{problem.message}; {_LEFT_OUT}") for problem in own.listed())
        problems += (replace(problem, severity=Severity.WARNING) for problem in warnings)
    return tuple(found), tuple(problems)


def read_parser(reader: Reader, key: str) -> AssetParser:
    """Read one parser. key: the name under which it is listed."""
    dialect, resource = _OPTIMUS.get(key, (key, f"{key}://<CATALOG>.<SCHEMA>.<TABLE>"))
    parser = AssetParser(
        dialect=dialect,
        resource=reader.string("resource_urn_template", resource),
        filepath=reader.string("filepath", ""),
        selector=reader.string("selector", "", pattern=_SELECTOR, expected="a path such as $.query or $.steps[*].sql"),
        env=reader.string("env", ""),
        dialect_env=reader.string("dialect_env", "") or msgspec.UNSET,
    )
    if key not in _OPTIMUS and key != _SHIPPED_DIALECT:
        from agent.jobspec.tables.sql_tables import (
            unknown_dialect,  # imported late: it takes a while, and few plugins need it
        )

        if (message := unknown_dialect(dialect)) is not None:
            reader.problem("", f"{message}; Optimus' parsers are bq and maxcompute")
    if not (parser.filepath or parser.env):
        reader.missing("filepath", "set it to the query's asset, or set `env` to the config key that holds the query")
    parts = _PART.findall(parser.resource)
    for part in parts:
        if part not in ((_WHOLE,) if _WHOLE in parts else _PARTS):
            possible = f"<{'>, <'.join(_PARTS)}>, or <{_WHOLE}> alone"
            reader.problem("resource_urn_template", f"<{part}> is not allowed here; use {possible}")
    reader.close()
    return parser


class Read(NamedTuple):
    """A resource that a task reads, with the rules for finding its writers. `TableRead` stores and describes it."""

    name: str
    any_case: bool = False
    partitions: bool = False
    spelled: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """What a task reads.

    Attributes:
        names: the names of the resources, sorted.
        reads: the same resources with the rules of their dialects, sorted.
        queries: those that were searched, each after the asset that it is in, "" for a config value.
        unknown: the assets, or "", with a table whose name exists only in a run.
        problems: warnings about queries that cannot be read.
        hidden: the places that can read tables without naming them: the asset or "", the line, and the word there.
    """

    names: tuple[str, ...] = ()
    reads: tuple[Read, ...] = ()
    queries: tuple[tuple[str, str], ...] = ()
    unknown: tuple[str, ...] = ()
    problems: tuple[Problem, ...] = ()
    hidden: tuple[tuple[str, int, str], ...] = ()


def sources_of(parsers: Sequence[AssetParser], files: Mapping[str, bytes], config: Mapping[str, str]) -> Sources:
    """Return the resources that a task reads. Raises nothing.

    Args:
        files: the task's rendered assets by path.
        config: its rendered config.
    """
    found: set[tuple[str, Read]] = set()
    queries: list[tuple[str, str]] = []
    unknown: set[str] = set()
    hidden: list[tuple[str, int, str]] = []
    problems = Problems()
    left = QUERIES_CHARACTERS_MAX
    for parser in parsers:
        parser = _with_dialect(parser, config, problems)
        for file, text in _queries(parser, files, config, problems):
            if len(text) > min(left, QUERY_CHARACTERS_MAX):
                problems.add(Position(file, 1, 1), "", _too_long(text))
                continue
            left -= len(text)
            tables, indirect, error = _known_tables(text, parser.dialect)
            hidden += [(file, *indirect)] if indirect else []
            found |= {
                (name, _read(parser, table, config))
                for table in tables
                if (name := _resource(parser.resource, table.parts, config))
            }
            queries.append((file, text))
            if _has_unknown_table(text, parser.dialect):
                unknown.add(file)
            if error:
                problems.add(Position(file, 1, 1), "", error)
    names = {name for name, _rules in found}
    if len(names) > SOURCES_MAX:
        problems.add(Position("", 1, 1), "", f"the task reads {len(names)} resources, but the limit is {SOURCES_MAX}")
        names = set()
        found = set()
    warnings = (
        replace(problem, message=f"{problem.message}; {_STILL}", severity=Severity.WARNING)
        for problem in problems.listed()
    )
    return Sources(
        names=tuple(sorted(names)),
        reads=tuple(sorted({read for _name, read in found})),
        queries=tuple(queries),
        unknown=tuple(sorted(unknown)),
        problems=tuple(dict.fromkeys(warnings)),
        hidden=tuple(hidden),
    )


def queries_of(
    parsers: Sequence[AssetParser], files: Mapping[str, bytes], config: Mapping[str, str]
) -> dict[str, tuple[str, str]]:
    """Return a task's queries with their dialects, by file. `sources_of` reports those that cannot be read."""
    problems = Problems()
    chosen = (_with_dialect(parser, config, problems) for parser in parsers)
    return {file: (text, one.dialect) for one in chosen for file, text in _queries(one, files, config, problems)}


def _with_dialect(parser: AssetParser, config: Mapping[str, str], problems: Problems) -> AssetParser:
    """Return a parser with the dialect that the task's config names, if it names a known one."""
    dialect = config.get(parser.dialect_env, "").strip().lower() if parser.dialect_env else ""
    if not dialect:
        return parser
    from agent.jobspec.tables.sql_tables import unknown_dialect  # imported late: it takes a while, and few jobs need it

    if (message := unknown_dialect(dialect)) is None:
        return replace(parser, dialect=dialect)
    problems.add(Position("", 1, 1), "", f"config {parser.dialect_env}: {message}")
    return replace(parser, filepath="", env="")


def _read(parser: AssetParser, table: Table, config: Mapping[str, str]) -> Read:
    from agent.jobspec.tables.sql_tables import name_rules  # imported late: it takes a while, and few jobs need it

    rules = name_rules(parser.dialect)
    *before, last = table.parts
    if rules.wildcards and last.endswith("*"):
        last = last.removesuffix("*") + WILDCARD
    words = tuple(word for part in table.spelled for word in _WORDS.findall(part))  # without numbers: they can be dates
    return Read(_resource(parser.resource, (*before, last), config), rules.any_case, rules.partitions, words)


def _has_unknown_table(text: str, dialect: str) -> bool:
    """Return whether the name of a table in a query has a value that exists only in a run."""
    if "{{" not in text or not any(map(RUN_VALUE.fullmatch, _ACTION.findall(text))):
        return False
    tables, _hidden, _error = _known_tables(_ACTION.sub(_UNKNOWN, text), dialect)
    return any(_UNKNOWN in part for table in tables for part in table.parts)


def _too_long(text: str) -> str:
    if len(text) > QUERY_CHARACTERS_MAX:
        return f"the query is {len(text)} characters long, but table inference is limited to {QUERY_CHARACTERS_MAX}"
    return f"the task's queries exceed the {QUERIES_CHARACTERS_MAX}-character limit for table inference"


def _resource(template: str, table: tuple[str, ...], config: Mapping[str, str]) -> str:
    """Return the name of a table's resource, or "" if it has other parts, contains a secret or is too long."""
    wanted = [part for part in (*_PARTS, _WHOLE) if f"<{part}>" in template]
    table = (".".join(table),) if wanted == [_WHOLE] else table
    if len(table) != len(wanted):
        return ""
    named = dict(zip(wanted, table, strict=True))
    name = _PLACEHOLDER.sub(lambda found: named[found[1]] if found[1] else config.get(found[2], ""), template)
    return name if len(name) <= NAME_CHARACTERS_MAX and MASK not in name else ""


# -- queries -----------------------------------------------------------------------------------------------------------


def _queries(
    parser: AssetParser, files: Mapping[str, bytes], config: Mapping[str, str], problems: Problems
) -> Iterator[tuple[str, str]]:
    """Yield the queries that a parser points to, each with the asset that it is in, "" for a config value."""
    if parser.env:
        value = config.get(parser.env, "")
        paths = _assets(value, files) if _PATH.fullmatch(value) or value in files else []
        yield from ((path, _text(path, files, problems)) for path in paths)
        if not paths:
            yield "", value
    path = _asset(parser.filepath, files) if parser.filepath else None
    if path is None:
        return
    if not parser.selector:
        yield path, _text(path, files, problems)
        return
    for node in _selected(compose(_text(path, files, problems), path, problems), parser.selector):
        if isinstance(node, Scalar):
            named = _asset(node.text, files) if node.text and " " not in node.text else None
            yield (named, _text(named, files, problems)) if named is not None else (path, node.text)


def _asset(path: str, files: Mapping[str, bytes]) -> str | None:
    """Return the asset at a path, else the one with the same file name at the top, as in Optimus."""
    relative = path.removeprefix(IN_FOLDER).removeprefix("./")
    name = re.split(r"[/\\]", relative)[-1]
    return next((candidate for candidate in (relative, name) if candidate in files), None)


def _assets(path: str, files: Mapping[str, bytes]) -> list[str]:
    """Return the asset at a path, else all assets below it, as in Optimus."""
    asset = _asset(path, files)
    folder = f"{path.rstrip('/')}/".removeprefix(IN_FOLDER).removeprefix("./")
    return [asset] if asset is not None else sorted(name for name in files if name.startswith(folder))


def _text(path: str, files: Mapping[str, bytes], problems: Problems) -> str:
    """Return the text of an asset, "" if it is none."""
    try:
        return utf8_text(files[path])
    except NotUtf8:
        problems.add(Position(path, 1, 1), "", NOT_UTF8)
        return ""


def _selected(root: Node | None, selector: str) -> list[Node]:
    """Return the nodes at a path like `$.steps[*].sql`, in the order of the file."""
    nodes = [root] if root is not None else []
    for dots, name, item in _STEP.findall(selector):
        if dots == "..":
            nodes = [below for node in nodes for below in _all_below(node)]
        step = name or item.strip("'\"")
        nodes = [below for node in nodes for below in _below(node, step)]
    return nodes


def _below(node: Node, step: str) -> list[Node]:
    if isinstance(node, MappingNode):
        return [entry.value for name, entry in node.entries.items() if step in ("*", name)]
    if isinstance(node, SequenceNode):
        return [item for number, item in enumerate(node.items) if step in ("*", str(number))]
    return []


def _all_below(node: Node) -> list[Node]:
    found = {id(node): node}  # aliases share nodes
    line = [node]
    for node in line:  # grows in the loop
        new = {id(below): below for below in _below(node, "*") if id(below) not in found}
        found |= new
        line += new.values()
    return line


# -- tables ------------------------------------------------------------------------------------------------------------

Tables = tuple[frozenset["Table"], tuple[int, str] | None, str]  # a `Reading`, and why it has no tables, if so

_cached: Final[dict[bytes, Tables]] = {}  # by hash of dialect and text


def _known_tables(text: str, dialect: str) -> Tables:
    """Return the tables that a text reads. Texts are read once: most jobs are applied again without a change."""
    if not text.strip():
        return frozenset(), None, ""
    key = hashlib.blake2b(f"{dialect}\n{text}".encode(errors="replace"), digest_size=16).digest()
    found = _cached.get(key)
    if found is None:
        if len(_cached) >= CACHED_MAX:
            _cached.clear()
        _cached[key] = found = _tables(text, dialect)
    return found


def _tables(text: str, dialect: str) -> Tables:
    from agent.jobspec.tables.sql_tables import (  # imported late: it takes a while, and few jobs need it
        SqlError,
        reading_of,
    )

    try:
        return *reading_of(text, dialect), ""
    except SqlError as error:
        return frozenset(), None, str(error)
