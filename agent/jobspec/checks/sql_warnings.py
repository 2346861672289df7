"""Warnings about the queries of the task `sql`: texts that enter them unquoted, and checks that would not run."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.instances import task_path, tasks_of, written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.render.compile import ITEM, STEPS_MAX, Compiled, spec_file, spec_path
from agent.jobspec.render.text_assets import UNRENDERED
from agent.jobspec.template import Budget, join, nodes, parse_or_empty
from agent.jobspec.template.flow import Printed, printed
from agent.jobspec.template.reads import templates_called

CHECKS: Final = "checks"
_WARNINGS_MAX: Final = 10  # of each kind
_QUOTE: Final = "sqlQuote"
NO_TEXT: Final = frozenset(  # their results have no text of their arguments that could end a string
    {"Date", "toDate", "dateFromStr", "unixEpoch", "len", "not", "eq", "ne", "lt", "le", "gt", "ge", "urlquery"}
)
_HARMLESS: Final = NO_TEXT | {_QUOTE}
_ACTION: Final = re.compile(r"\{\{[^{}]*\}\}")
_COMMENT: Final = re.compile(r"--.*|/\*[^*]*\*/")
_LIKE_CHECK: Final = re.compile(r"(?<![a-z])(che?c?ks?|tests?)(?![a-z])", re.IGNORECASE)
_NO_QUERY: Final = (".md", ".rst", ".yaml", ".yml", ".json", ".csv", ".parquet", *UNRENDERED)


class SqlInstance(NamedTuple):
    """What an instance of `sql` reads.

    Attributes:
        key: its place in the job, such as `hooks[0]`.
        query: its config QUERY.
        file: the path of its query, "" with QUERY.
        checks: the folder of its checks with a slash at the end, "" if it has none.
    """

    key: str
    query: str
    file: str
    checks: str

    @classmethod
    def of(cls, job: JobSpec, spec: TaskSpec | HookSpec, rendered: Mapping[str, str] | None = None) -> SqlInstance:
        """Return the inputs that an instance has by its config, or by the rendered one."""
        config = spec.config if rendered is None else rendered
        query = config.get("QUERY", "").strip()
        file = posixpath.normpath(config.get("FILE", "").strip() or "query.sql")
        checks = config.get("CHECKS", CHECKS if isinstance(spec, TaskSpec) else "").strip()
        return cls(spec_path(job, spec), query, "" if query else file, checks and f"{posixpath.normpath(checks)}/")

    def runs(self, path: str) -> bool:
        """Return whether a file is its query or one of its checks."""
        return path == self.file or (self.has_in_checks(path) and path.lower().endswith(".sql"))

    def has_in_checks(self, path: str) -> bool:
        """Return whether a file is in the folder of its checks."""
        return bool(self.checks) and (self.checks == "./" or path.startswith(self.checks))


def sql_instances(job: JobSpec, plugins: Collection[str]) -> list[SqlInstance]:
    """Return the instances of a job that have one of these plugins, the task first."""
    return [SqlInstance.of(job, spec) for _path, spec in written_instances(job) if spec.name in plugins]


def sql_warnings(bundle: Bundle, assets: Mapping[str, bytes], tasks: Iterable[Compiled]) -> list[Problem]:
    """Return the warnings about the config and the assets of a job. tasks: the rendered task or steps."""
    job = bundle.job
    names = [name for name, plugin in bundle.plugins.items() if plugin.origin == "sql"]
    instances = sql_instances(job, names)
    if not instances:
        return []
    texts = {path: data.decode(errors="replace") for path, data in assets.items()}
    included = {name for text in texts.values() for name in templates_called(text)}
    idle = idle_checks(instances, texts.keys() - included)
    empty = (path for path in sorted(texts) if _is_empty_check(instances, path, texts[path]))
    by_key = {instance.key: instance for instance in instances}
    specs = tasks_of(job)
    own = ((by_key.get(task_path(specs[task.instance])), task.left_out) for task in tasks)
    late = {path: why for one, left_out in own for path, why in left_out.items() if one and one.runs(path)}
    injections = islice(_Quoting(job, texts).warnings(instances), _WARNINGS_MAX)
    return [
        *(_warning(path, f"the task cannot see this file, so it will not run: {why}") for path, why in late.items()),
        *(replace(warning, check=Check.UNQUOTED) for warning in injections),
        *(_warning(path, message) for path, message in idle),
        *(_warning(path, "this check contains no query and has no effect") for path in islice(empty, _WARNINGS_MAX)),
    ]


def idle_checks(instances: Collection[SqlInstance], paths: Collection[str]) -> list[tuple[str, str]]:
    """Return the files that look like checks and that no instance runs, each with a message."""
    if any("{{" in instance.file + instance.checks for instance in instances):  # the paths are known only in a run
        return []
    folder = next((instance.checks for instance in instances if instance.checks), "")
    found = []
    for path in sorted(paths):
        if any(instance.runs(path) for instance in instances):
            continue
        if any(instance.has_in_checks(path) for instance in instances) and _can_be_query(path):
            found.append((path, f"{path} does not run as a check; give it a .sql extension"))
        elif folder and path.lower().endswith(".sql") and _LIKE_CHECK.search(path):
            found.append((path, f"{path} does not run as a check; move it into {folder}, or set CHECKS in the config"))
    return found[:_WARNINGS_MAX]


def _can_be_query(path: str) -> bool:
    name = posixpath.basename(path).lower()
    return not (name.startswith((".", "readme")) or name.endswith(_NO_QUERY))


def _is_empty_check(instances: Collection[SqlInstance], path: str, text: str) -> bool:
    is_check = any(instance.runs(path) and path != instance.file for instance in instances)
    return is_check and not _COMMENT.sub("", text).strip("; \t\r\n\ufeff")


def _warning(path: str, message: str) -> Problem:
    return Problem(path, 1, 1, "", message, Severity.WARNING, check=Check.IGNORED_SETTING)


class _Quoting:
    """Finds the actions of queries that print a text which is not known when the job is applied."""

    def __init__(self, job: JobSpec, texts: Mapping[str, str]) -> None:
        self._job = job
        self._budget = Budget(STEPS_MAX)
        self._assets = {path: parse_or_empty(text, path, self._budget) for path, text in texts.items() if "{{" in text}
        self._config: dict[str, str] = {}  # the origin of the text in each config value of the task
        config = [entry for task in tasks_of(job).values() for entry in written_config(job, task).items()]
        self._config = {key: origin for key, text in config if "{{" in text and (origin := self._origin_in(text))}

    def warnings(self, instances: Collection[SqlInstance]) -> Iterator[Problem]:
        """Yield a warning for each such action, and for each `sqlQuote` between quotes."""
        trees = join(self._assets.values()).trees
        queries = [path for path in sorted(self._assets) if any(instance.runs(path) for instance in instances)]
        actions = (one for path in queries for one in printed(trees, path, _HARMLESS))
        for one in {(one.source.name, one.action.position): one for one in actions}.values():
            if message := self._message(one):
                line, column = one.source.place(one.action.position)
                yield Problem(one.source.name, line, column + 1, "", message, Severity.WARNING)
        for instance in instances:
            for message in filter(None, map(self._message, self._printed_by(instance.query))):
                yield Problem(spec_file(self._job), 1, 1, f"{instance.key}.config.QUERY", message, Severity.WARNING)

    def _printed_by(self, text: str) -> Iterator[Printed]:
        return printed(parse_or_empty(text, "config", self._budget).trees, "config", _HARMLESS)

    def _origin_in(self, text: str) -> str:
        return max(map(self._origin, self._printed_by(text)), default="")

    def _message(self, one: Printed) -> str:
        pipeline = one.action.pipeline
        if str(pipeline.commands[-1].arguments[0]) == _QUOTE and _is_in_string(one):
            return f"{_QUOTE} adds its own quotes; remove the quotes around {{{{ {pipeline} }}}}"
        if origin := self._origin(one):
            value = str(pipeline) if _is_operand(pipeline) else f"({pipeline})"
            return (
                f"{origin} is inserted into the query unescaped, which allows SQL injection; write "
                f"{{{{ {_QUOTE} {value} }}}} without quotes around it, or {{{{ print {value} }}}} if it is meant as SQL"
            )
        return ""

    def _origin(self, one: Printed) -> str:
        """Return where a text of an action comes from, "" if the job's author has written or limited it."""
        last = one.action.pipeline.commands[-1].arguments
        if str(last[0]) == "print" and len(last) <= 2:
            return ""
        return max(map(self._origin_at, one.paths), default="")

    def _origin_at(self, path: tuple[str, ...]) -> str:
        first, name, *_rest = *path, "", ""
        if first == "params":
            free = [key for key, param in self._job.params.items() if name in ("", key) and param.is_free_text]
            return f"the {free[0]} param" if free else ""
        if first == "tasks":
            return "an output"
        if first == ITEM:
            return "the item"
        return self._config.get(name if first == "task" else first.partition("TASK__")[2], "")


def _is_operand(pipeline: nodes.Pipeline) -> bool:
    return len(pipeline.commands) == 1 and len(pipeline.commands[0].arguments) == 1


def _is_in_string(one: Printed) -> bool:
    """Return whether a string of SQL has begun before an action, in its line."""
    text = one.source.text
    at = one.action.position
    before = text[max(at - 1000, 0) : at].rpartition("\n")[2].rpartition("{{")[0]
    return _COMMENT.sub("", _ACTION.sub("", before)).count("'") % 2 == 1
