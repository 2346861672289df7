"""Writes the graph of what the config ARGS selects (`agent/jobspec/tables/dbt_models.py`), or the error, as JSON.

It runs `dbt ls`, which needs no warehouse. The command line has made `in/` for it, so it works in place.
"""

from __future__ import annotations

import json
import os
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any, Final

from prime._contract import WRONG_CONFIG
from prime._dbt_contract import COLUMNS_MAX

from .. import environment
from ..reporting import Failure, job_folder
from .arguments import BUILDS, TABLES, option, selection_of, variable, with_separate_options
from .checksums import Checksums
from .code_hashes import CodeHashes
from .command_line import Dbt, find_program
from .listed_behaviour import Behaviour
from .model_kinds import kind_of
from .node_graph import NodeGraph
from .results import digest
from .task import find_project, install_declared, set_defaults

TEXT_CHARACTERS_MAX: Final = 1000
_RELATIONS: Final = (*TABLES, "source")


def _table_names(nodes: Mapping[str, Any]) -> dict[str, str]:
    """Return `schema.alias` for each node. If several databases have that name, only the target's table keeps it."""
    short = {name: f"{node['schema']}.{node.get('identifier') or node['alias']}" for name, node in nodes.items()}
    database = {name: (node.get("database") or "").lower() for name, node in nodes.items()}
    own = [name for name in nodes if not name.startswith("source.")]
    short_in = {"", *(database[name] for name in own if not nodes[name]["config"].get("database"))}
    places = defaultdict(set)
    for name, table in short.items():
        places[table.lower()].add(database[name])
    return {
        name: table if len(places[table.lower()]) == 1 or database[name] in short_in else f"{database[name]}.{table}"
        for name, table in short.items()
    }


def graph_of(
    manifest: Mapping[str, Any], selected: Collection[str], command: str, folders: tuple[Path, Path] | None = None
) -> dict[str, Any]:
    """Return the graph of the selected nodes of a manifest, with the descriptions of their tables.

    folders: the project and `in/`, if only the job's files decide what dbt does. Otherwise there are no checksums.
    """
    kinds = ("nodes", "sources", "unit_tests", "functions")
    parents = manifest["parent_map"]
    nodes = {name: node for kind in kinds for name, node in (manifest.get(kind) or {}).items()}
    tables = _table_names({name: node for name, node in nodes.items() if name.partition(".")[0] in _RELATIONS})

    def is_ephemeral(node_id: str) -> bool:
        return bool(nodes[node_id]["config"].get("materialized") == "ephemeral")

    def above(node_id: str) -> Iterator[str]:
        todo = list(parents[node_id])
        seen = set()
        for parent in todo:  # grows in the loop
            if parent not in seen and parent.partition(".")[0] in _RELATIONS:
                seen.add(parent)
                todo += parents[parent] if is_ephemeral(parent) else ()
                yield from () if is_ephemeral(parent) else (tables[parent],)

    tests = (
        {one for one in selected if one.startswith(("test.", "unit_test."))} if command in {"build", "test"} else set()
    )
    built = sorted(one for one in selected if one.partition(".")[0] in BUILDS[command] and not is_ephemeral(one))
    checksums = folders and Checksums(manifest, nodes, tables, *folders)
    nearest = _nearest(parents, {*built})
    hashes = CodeHashes(manifest, nodes, built)

    def entry(one: str, reads: set[str]) -> dict[str, Any]:
        after = {*above(one), *map(tables.__getitem__, nearest[one])} - reads
        return {
            "id": one,
            "reads": sorted(reads),
            "after": sorted(after),
            "checksum": checksums.of(one) if checksums else "",
        }

    def model(one: str) -> dict[str, Any]:
        own = sorted(tests.intersection(manifest["child_map"][one]))
        fields = {"table": tables[one], "digest": digest(one), "tests": own}
        return entry(one, {*above(one)}) | fields | kind_of(one, nodes, parents) | hashes.fields(one)

    def test(one: str) -> dict[str, Any]:
        return entry(one, {tables[each] for each in parents[one] if each in tables and not is_ephemeral(each)})

    described = (_description(tables[one], nodes[one]) for one in (*sorted(manifest["sources"]), *built))
    return {
        "models": [*map(model, built)],
        "tests": [*map(test, sorted(tests))],
        "tested": sorted({name for one in tests if command == "test" for name in above(one)}),
        "files": checksums.files if checksums else [],
        "descriptions": [one for one in described if one["text"] or one["columns"]],
    }


def _nearest(parents: Mapping[str, Sequence[str]], built: Collection[str]) -> dict[str, set[str]]:
    """Return the nearest built nodes above each node. A view that the job does not build passes their data on."""
    found: dict[str, set[str]] = {}
    for node in TopologicalSorter(parents).static_order():
        found[node] = {one for each in parents.get(node, ()) for one in ([each] if each in built else found[each])}
    return found


def _description(table: str, node: Mapping[str, Any]) -> dict[str, Any]:
    def cut(text: str | None) -> str:
        text = (text or "").strip()
        return text if len(text) <= TEXT_CHARACTERS_MAX else f"{text[: TEXT_CHARACTERS_MAX - 1]}…"

    declared = [*(node.get("columns") or {}).values()][: COLUMNS_MAX + 1]  # one more shows that there are more
    columns = [[cut(one.get(key)) for key in ("name", "data_type", "description")] for one in declared]
    return {"table": table, "text": cut(node.get("description")), "columns": columns}


def _list(arguments: Sequence[str], scratch: Path) -> dict[str, Any]:
    """Return the graph, and whether only the files of the job decide it. Raises Failure."""
    try:
        from dbt.cli.main import dbtRunner
        from dbt.flags import get_flags
    except ImportError as error:
        remedy = 'add dbt to PACKAGES; if INSTALL is "false", set --python to an interpreter that has dbt'
        raise Failure(f"dbt cannot be imported ({error}); {remedy}", WRONG_CONFIG) from None

    def check(command: str, ending: Any) -> None:
        if not ending.success:
            raise Failure(f"{command} failed: {ending.exception}", WRONG_CONFIG)

    command, selection = selection_of(arguments)
    install_declared(selection, scratch, check)
    own = ["--output", "json", "--output-keys", "unique_id", "--write-json"]
    own += ["--target-path", str(scratch / "target"), "--log-path", str(scratch / "logs")]
    behaviour = Behaviour()
    check("dbt ls", ending := dbtRunner().invoke(["ls", *selection, *own]))
    selected = {json.loads(line)["unique_id"] for line in ending.result or ()}
    manifest = json.loads((scratch / "target" / "manifest.json").read_bytes())
    inputs = scratch / "in"
    project, profiles = (Path(folder).resolve() for folder in (get_flags().PROJECT_DIR, get_flags().PROFILES_DIR))
    is_whole = project.is_relative_to(inputs) and profiles.is_relative_to(inputs)
    graph = graph_of(manifest, selected, command, (project, inputs) if is_whole else None)
    behaviour.add_to(graph["models"])
    return {**graph, "self_contained": is_whole}


def _list_by_command_line(dbt: Dbt, arguments: Sequence[str], scratch: Path) -> dict[str, Any]:
    """Do as `_list`, with dbt 2."""
    command, selection = selection_of(arguments)
    dbt.install_packages(selection)
    selected = dbt.listed(selection)
    inputs = scratch / "in"
    project = Path(option(selection, "--project-dir") or variable("PROJECT_DIR") or "").resolve()
    profiles = Path(option(selection, "--profiles-dir") or variable("PROFILES_DIR") or project).resolve()
    has_profile = profiles.is_relative_to(inputs) and (profiles / "profiles.yml").is_file()
    is_whole = project.is_relative_to(inputs) and has_profile
    manifest = dbt.manifest()
    graph = graph_of(manifest, selected, command, (project, inputs) if is_whole else None)
    nodes = NodeGraph(manifest)
    for model in graph["models"]:
        model["dbt2"] = True
        if flag_parents := nodes.flag_parents(model["id"]):
            model["flag_parents"] = flag_parents
        if batching := model.get("batching"):  # in dbt 2's preview, the current batch counts towards `lookback`
            batching["lookback"] = max(0, (batching["lookback"] or 0) - 1)
    return {**graph, "self_contained": is_whole}


def main(result: str) -> None:
    """List the models into the file `result`."""
    sys.dont_write_bytecode = False  # else each listing would compile dbt; the project's files are a copy
    scratch = job_folder("in").parent.resolve()
    try:
        os.chdir(find_project(job_folder("in"), os.environ.get("DIR", "").strip()))
        set_defaults(scratch)
        arguments = environment.words("ARGS") or ["build"]
        if program := find_program():
            found = _list_by_command_line(Dbt(program, scratch), with_separate_options(arguments), scratch)
        else:
            found = _list(arguments, scratch)
    except Failure as failure:
        found = {"error": str(failure)}
    Path(result).write_text(json.dumps(found), "utf-8")
