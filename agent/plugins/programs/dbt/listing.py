"""Writes the graph of what the config ARGS selects (`agent/jobspec/tables/dbt_models.py`), or the error, as JSON.

It runs `dbt ls`, which needs no warehouse. The command line has made `in/` for it, so it works in place.
"""

from __future__ import annotations

import json
import os
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from prime._contract import WRONG_CONFIG

from .. import environment
from ..reporting import Failure, job_folder
from .results import digest
from .task import find_project, install_declared, set_defaults

_TABLES: Final = ("model", "seed", "snapshot")
_RELATIONS: Final = (*_TABLES, "source")
_BUILDS: Final = {
    "build": _TABLES,
    "clone": _TABLES,
    "run": ("model",),
    "seed": ("seed",),
    "snapshot": ("snapshot",),
    "test": (),
}
_WITH_VALUES: Final = {
    **dict.fromkeys(("--select", "-s", "--models", "--model", "-m"), "--select"),
    **{name: name for name in ("--exclude", "--resource-type", "--resource-types")},
    **{name: name for name in ("--exclude-resource-type", "--exclude-resource-types")},
}
_WITH_VALUE: Final = frozenset(
    {
        "--selector",
        "--indirect-selection",
        "--state",
        "--vars",
        "--target",
        "-t",
        "--profile",
        "--profiles-dir",
        "--project-dir",
    }
)


def selection_of(arguments: Sequence[str]) -> tuple[str, list[str]]:
    """Return dbt's command, and those of its arguments that decide what it selects. Raises Failure."""
    command, kept, option = "", list[str](), ""  # option: the one to which the next word belongs
    for word in arguments:
        name, equals, value = word.partition("=")
        if option in _WITH_VALUE or (option and not word.startswith("-")):
            kept.append(word)
            option = "" if option in _WITH_VALUE else option
        elif name in _WITH_VALUES or name in _WITH_VALUE:
            kept += [_WITH_VALUES.get(name, name), *([value] if equals else [])]
            option = "" if equals and name in _WITH_VALUE else name
        else:
            command, option = command or (word if word in _BUILDS else ""), ""
    if not command:
        raise Failure(f"expected one of dbt's commands {', '.join(_BUILDS)} in ARGS", WRONG_CONFIG)
    return command, kept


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


def graph_of(manifest: Mapping[str, Any], selected: Collection[str], command: str) -> dict[str, Any]:
    """Return the graph of the selected nodes of a manifest."""
    nodes, parents = {**manifest["nodes"], **manifest["sources"]}, manifest["parent_map"]
    tables = _table_names({name: node for name, node in nodes.items() if name.partition(".")[0] in _RELATIONS})

    def is_ephemeral(node_id: str) -> bool:
        return bool(nodes[node_id]["config"].get("materialized") == "ephemeral")

    def above(node_id: str) -> Iterator[str]:
        todo, seen = list(parents[node_id]), set()
        for parent in todo:  # grows in the loop
            if parent not in seen and parent.partition(".")[0] in _RELATIONS:
                seen.add(parent)
                todo += parents[parent] if is_ephemeral(parent) else ()
                yield from () if is_ephemeral(parent) else (tables[parent],)

    tests = (
        {one for one in selected if one.startswith(("test.", "unit_test."))} if command in {"build", "test"} else set()
    )
    built = sorted(one for one in selected if one.partition(".")[0] in _BUILDS[command] and not is_ephemeral(one))
    models = [
        {
            "id": one,
            "table": tables[one],
            "digest": digest(one),
            "reads": sorted(set(above(one))),
            "tests": sorted(tests.intersection(manifest["child_map"][one])),
        }
        for one in built
    ]
    return {"models": models, "tested": sorted({name for one in tests if command == "test" for name in above(one)})}


def _list(arguments: Sequence[str], scratch: Path) -> dict[str, Any]:
    """Return the graph, and whether only the files of the job decide it. Raises Failure."""
    try:
        from dbt.cli.main import dbtRunner
        from dbt.flags import get_flags
    except ImportError as error:
        remedy = 'name dbt in PACKAGES; if INSTALL is "false", give --python an interpreter that has it'
        raise Failure(f"dbt cannot be imported ({error}); {remedy}", WRONG_CONFIG) from None

    def check(command: str, ending: Any) -> None:
        if not ending.success:
            raise Failure(f"{command} failed: {ending.exception}", WRONG_CONFIG)

    command, selection = selection_of(arguments)
    install_declared(selection, scratch, check)
    own = ["--output", "json", "--output-keys", "unique_id", "--write-json"]
    own += ["--target-path", str(scratch / "target"), "--log-path", str(scratch / "logs")]
    check("dbt ls", ending := dbtRunner().invoke(["ls", *selection, *own]))
    selected = {json.loads(line)["unique_id"] for line in ending.result or ()}
    graph = graph_of(json.loads((scratch / "target" / "manifest.json").read_bytes()), selected, command)
    folders = (get_flags().PROJECT_DIR, get_flags().PROFILES_DIR)
    return {**graph, "self_contained": all(Path(folder).resolve().is_relative_to(scratch) for folder in folders)}


def main(result: str) -> None:
    """List the models into the file `result`."""
    sys.dont_write_bytecode = False  # else each listing would compile dbt; the project's files are a copy
    scratch = job_folder("in").parent.resolve()
    try:
        os.chdir(find_project(job_folder("in"), os.environ.get("DIR", "").strip()))
        set_defaults(scratch)
        found = _list(environment.words("ARGS") or ["build"], scratch)
    except Failure as failure:
        found = {"error": str(failure)}
    Path(result).write_text(json.dumps(found), "utf-8")
