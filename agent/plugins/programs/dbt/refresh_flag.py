"""Which templates see `flags.FULL_REFRESH` when prime refreshes single models (docs/design/reads.md).

dbt's own refresh shows the flag to all nodes, and already during the parse. Projects rely on that in two ways. A parent
reads only recent days unless it sees the flag. A model with history sets `full_refresh: false` when it sees the flag.

The *parents* of a model are here the ephemeral, view and table models above it, up to the nearest nodes that keep rows.
A parent that reads the flag is *shared* if it also feeds a node that keeps its rows (`passes.py`).
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from copy import copy, deepcopy
from functools import cached_property
from typing import Any, Final

from ..reporting import say, warn
from .models import views_on
from .passes import Pass, plan_passes, run_passes

_PARENT_KINDS: Final = ("ephemeral", "view", "table")
_READS_FLAG: Final = frozenset({"FULL_REFRESH", "should_full_refresh"})


def before_linking(prepare: Callable[[ParsedProject], None]) -> None:
    """Call a function when dbt has parsed the project, and has not yet made the graph of its nodes."""
    from dbt.compilation import Compiler

    original = Compiler.compile

    def compile_graph(compiler: Any, manifest: Any, *arguments: Any, **named: Any) -> Any:
        prepare(ParsedProject(compiler.config, manifest))
        return original(compiler, manifest, *arguments, **named)

    Compiler.compile = compile_graph


class ParsedProject:
    """dbt's config and manifest, as parsed without the flag. Nodes are known by their ids."""

    def __init__(self, config: Any, manifest: Any) -> None:
        self._config = config
        self.manifest = manifest
        self.nodes = manifest.nodes

    @cached_property
    def own_macros(self) -> list[Any]:
        """The macros of the project and its packages, without those of dbt and its adapter."""
        packages = self._config.dependencies
        from_dbt = {name for name, package in packages.items() if "/dbt/include/" in package.project_root}
        return [macro for macro in self.manifest.macros.values() if macro.package_name not in from_dbt]

    @cached_property
    def _use_of_flag(self) -> re.Pattern[str]:
        """Finds the flag, or a macro that reads it. dbt's `depends_on` would lack the calls behind `if execute`."""
        names = set(_READS_FLAG)
        while True:
            pattern = re.compile(rf"\b(?:{'|'.join(map(re.escape, sorted(names)))})\b")
            readers = {macro.name for macro in self.own_macros if pattern.search(macro.macro_sql)}
            readers |= {name.partition("__")[2] or name for name in readers}  # `default__name` is called as `name`
            readers.discard("is_incremental")
            if readers <= names:
                return pattern
            names |= readers

    def reads_flag(self, node_id: str) -> bool:
        """Return whether the SQL of a model can depend on the flag."""
        node = self.nodes[node_id]
        return node.language == "sql" and bool(self._use_of_flag.search(node.raw_code))

    def is_parent_kind(self, node_id: str) -> bool:
        """Return whether a node is a model that each build makes from nothing."""
        is_model = node_id.startswith("model.") and node_id in self.nodes
        return is_model and self.nodes[node_id].config.materialized in _PARENT_KINDS

    def is_incremental(self, node_id: str) -> bool:
        """Return whether a node is an incremental model."""
        return bool(self.nodes[node_id].config.materialized == "incremental")

    def parents_of(self, models: Iterable[str]) -> set[str]:
        """Return the parents of some models."""
        found: set[str] = set()
        todo = list(models)
        while todo:
            above = set(filter(self.is_parent_kind, self.nodes[todo.pop()].depends_on.nodes)) - found
            found |= above
            todo += above
        return found

    @cached_property
    def _children(self) -> dict[str, list[str]]:
        found = defaultdict(list)
        for node_id, node in self.nodes.items():
            if node_id.startswith(("model.", "snapshot.")):
                for above in node.depends_on.nodes:
                    found[above].append(node_id)
        return found

    def fed_by(self, parents: Iterable[str]) -> set[str]:
        """Return the models and snapshots that have one of these among their parents."""
        found: set[str] = set()
        todo = list(parents)
        while todo:
            below = set(self._children.get(todo.pop(), ())) - found
            found |= below
            todo += filter(self.is_parent_kind, below)
        return found

    def stateful_below(self, parents: Iterable[str]) -> set[str]:
        """Return the nodes of `fed_by` that keep rows between builds."""
        return {node_id for node_id in self.fed_by(parents) if not self.is_parent_kind(node_id)}

    def rebuilt_with(self, parents: set[str]) -> set[str]:
        """Return these parents, the models that are outdated or dropped by rebuilding them, and the tests of both."""
        models = parents | set(filter(self.is_parent_kind, self.fed_by(parents)))
        models |= views_on(self.manifest, models)
        tests = (node_id for node_id in self.nodes if node_id.startswith("test."))
        return models | {test for test in tests if not models.isdisjoint(self.nodes[test].depends_on.nodes)}

    def why_protected(self, node_id: str) -> str:
        """Return why a model forbids its refresh once it sees the flag; "" = it does not."""
        from dbt.clients.jinja import get_rendered

        node = self.nodes[node_id]
        in_project_file = str(node.unrendered_config.get("full_refresh"))
        has_template = "{{" in in_project_file
        if not (has_template or self.reads_flag(node_id)):
            return ""
        try:
            _parsed, context, config = self._parsed_with_flag(node_id)
            allowed = config.get("full_refresh")
            if "full_refresh" not in config and has_template:
                allowed = get_rendered(in_project_file, context)
        except Exception as error:  # some models refuse a refresh with `raise_compiler_error`
            return f"its template fails in a full refresh: {' '.join(str(error).split())}"
        return "it sets full_refresh to false" if str(allowed).strip().lower() == "false" else ""

    def add_refs_of_refresh(self, node_id: str) -> None:
        """Let a model also depend on the models that it names only when it sees the flag."""
        from dbt.parser.manifest import _process_refs

        if not self.reads_flag(node_id):
            return
        try:
            parsed, _context, _config = self._parsed_with_flag(node_id)
            _process_refs(self.manifest, self._config.project_name, parsed, self._config.dependencies)
        except Exception:  # the model fails with this error when dbt compiles it, and the other models can run
            return
        for above in parsed.depends_on.nodes:
            self.nodes[node_id].depends_on.add_node(above)

    def _parsed_with_flag(self, node_id: str) -> tuple[Any, dict[str, Any], dict[str, Any]]:
        """Parse a copy of a model again. Return it with its context and the values of its calls of `config`."""
        from dbt.clients.jinja import get_rendered
        from dbt.context.context_config import ContextConfig
        from dbt.context.providers import generate_parser_model_context

        node = deepcopy(self.nodes[node_id])
        calls = ContextConfig(self._config, node.fqn, node.resource_type, node.package_name)
        context = _with_flag(generate_parser_model_context(node, self._config, self.manifest, calls))
        if node.language == "sql":
            get_rendered(node.raw_code, context, node, capture_macros=True)
        return node, context, calls._config_call_dict  # noqa: SLF001  dbt has no public name for it


class Refreshes:
    """The full refreshes of an attempt.

    Attributes:
        ordered: the nodes that the agent wants refreshed. Some can belong to another step, or be done already.
        begun: those that dbt was told to refresh.
    """

    def __init__(self, ordered: Iterable[str]) -> None:
        self.ordered = set(ordered)
        self.begun: set[str] = set()
        self._project: ParsedProject | None = None
        self._allowed: set[str] = set()
        self._protected: dict[str, str] = {}  # why each of the other ordered nodes keeps its rows
        self._parents: set[str] = set()
        self._left_out: set[str] = set()
        self._shared: set[str] = set()
        self._shared_see_flag = False
        self._warnings: set[str] = set()

    def watch(self) -> None:
        """Wrap the functions of dbt, if anything is ordered."""
        if self.ordered:
            before_linking(self._prepare)
            self._show_flag_to_models()
            self._show_flag_to_parents()
            self._build_in_passes()

    def _prepare(self, project: ParsedProject) -> None:
        """Find the nodes that permit their refresh, and their parents."""
        self._project = project
        for node_id in self.ordered & project.nodes.keys():
            if reason := _why_kept(project, node_id):
                self._protected[node_id] = reason
            else:
                self._allowed.add(node_id)
        seen: set[str] = set()
        todo = self._models(self._allowed)
        while todo:  # a new `ref` can lead to further parents
            for node_id in todo:
                project.add_refs_of_refresh(node_id)
            seen |= todo
            self._parents = project.parents_of(seen)
            todo = self._parents - seen

    def _models(self, nodes: Iterable[str]) -> set[str]:
        return {node_id for node_id in self._allowed.intersection(nodes) if node_id.startswith("model.")}

    def parents_to_build(self, selected: Collection[str]) -> set[str]:
        """Return the parents that must be built before the selected refreshes, because the flag changes their rows."""
        project = self._project
        if project is None:
            return set()
        parents = project.parents_of(self._models(selected))
        readers = set(filter(project.reads_flag, parents))
        changed = readers | (project.fed_by(readers) & parents)
        return {node_id for node_id in changed if not project.nodes[node_id].is_ephemeral_model}

    def leave_out(self, nodes: Collection[str]) -> None:
        """Hide the flag from the parents that only these nodes need, because the attempt does not build them."""
        self._left_out = set(nodes)
        if self._project is not None:
            self._parents = self._project.parents_of(self._models(self._allowed.difference(nodes)))

    def begin(self, selected: Collection[str]) -> None:
        """Let dbt refresh those of the selected nodes that are ordered, unless they forbid it."""
        project = self._project
        if project is None:
            return
        for node_id in sorted(self._allowed.intersection(selected) - self.begun):
            project.nodes[node_id].config.full_refresh = True
            self.begun.add(node_id)
            say(f"full refresh of {project.nodes[node_id].name}")
        self._shared = set(self._shared_parents(project, selected))
        for text in self._risks(project, selected):
            if text not in self._warnings:  # `dbt build` selects twice
                self._warnings.add(text)
                warn(f"warning: {text}")

    def _flag_readers(self, project: ParsedProject, selected: Collection[str]) -> set[str]:
        """Return the parents that read the flag, and that this attempt builds or inlines."""
        readers = filter(project.reads_flag, self._parents)
        return {parent for parent in readers if parent in selected or project.nodes[parent].is_ephemeral_model}

    def _shared_parents(self, project: ParsedProject, selected: Collection[str]) -> Iterable[str]:
        """Yield the shared parents that this attempt can build both ways. Those for another step must keep the flag."""
        elsewhere = self._allowed - self.begun - self._left_out
        for_other_steps = self.parents_to_build(elsewhere).intersection(selected)
        for parent in self._flag_readers(project, selected):
            keeps_flag = not for_other_steps.isdisjoint({parent, *project.fed_by([parent])})
            if not keeps_flag and project.stateful_below([parent]) - self.begun:
                yield parent

    def _risks(self, project: ParsedProject, selected: Collection[str]) -> Iterable[str]:
        def name(node_id: str) -> str:
            return str(project.nodes[node_id].name)

        for node_id in sorted(self._protected.keys() & set(selected)):
            yield f"{name(node_id)} is not refreshed, because {self._protected[node_id]}"
        for parent in sorted(self.parents_to_build(selected).difference(selected)):
            yield f"ARGS does not select {name(parent)}, so refreshed downstream models get only its current rows"
        for parent in sorted(self._flag_readers(project, selected) - self._shared):
            fed = project.fed_by([parent]) - self._allowed
            if others := sorted(map(name, filter(project.is_incremental, fed))):
                yield (
                    f"{name(parent)} is refreshed for a later step, so {', '.join(others)} can get old "
                    "rows again; check for duplicates, and build the parent and the refreshed model in one step"
                )

    def _build_in_passes(self) -> None:
        """Let dbt build the shared parents with the flag for the refreshed models, and without it for all others."""
        from dbt.task.run import RunTask

        original = RunTask.run_queue

        def run_queue(task: Any, pool: Any) -> None:
            project = self._project
            if project is None or not self._shared:
                original(task, pool)
                return
            names = ", ".join(sorted(project.nodes[parent].name for parent in self._shared))

            def run_pass(current: Pass) -> None:
                say(f"building {names} {'with' if current.shows_flag else 'without'} flags.FULL_REFRESH")
                self._shared_see_flag = current.shows_flag
                original(task, pool)

            stateful = project.stateful_below(self._shared)
            repeated = project.rebuilt_with(self._shared)
            passes = plan_passes(task.job_queue.graph.pred, stateful & self.begun, stateful - self.begun, repeated)
            run_passes(task, list(passes), repeated, run_pass)

        RunTask.run_queue = run_queue

    def _parent_sees_flag(self, node_id: str) -> bool:
        return self._shared_see_flag if node_id in self._shared else node_id in self._parents

    def _show_flag_to_models(self) -> None:
        """Let all templates of the refreshed models see the flag."""
        from dbt.context.providers import ModelContext

        original = ModelContext.generate_builtins

        def generate_builtins(context: Any) -> Any:
            values = original(context)
            return _with_flag(values) if context.model.unique_id in self.begun else values

        ModelContext.generate_builtins = generate_builtins

    def _show_flag_to_parents(self) -> None:
        """Let the SQL of the parents see the flag. Their hooks have another context, and could delete rows."""
        from dbt.compilation import Compiler

        original = Compiler._create_node_context  # noqa: SLF001

        def create_node_context(compiler: Any, node: Any, *arguments: Any, **named: Any) -> Any:
            context = original(compiler, node, *arguments, **named)
            return _with_flag(context) if self._parent_sees_flag(node.unique_id) else context

        Compiler._create_node_context = create_node_context  # noqa: SLF001


def _why_kept(project: ParsedProject, node_id: str) -> str:
    """Return why prime must not refresh a node; "" = it may."""
    if node_id.startswith("snapshot."):
        return "it is a snapshot"
    if project.nodes[node_id].config.full_refresh is False:
        return "it has `full_refresh: false`"
    return project.why_protected(node_id) if node_id.startswith("model.") else ""


def _with_flag(context: dict[str, Any]) -> dict[str, Any]:
    """Set the flag in a context of templates, which its macros share."""
    context["flags"] = copy(context["flags"])
    context["flags"].FULL_REFRESH = True
    return context
