"""A dbt job without dbt. A stand-in builds the listed nodes, and reports them with the code of the real task."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Description, Graph, Model, Node
from agent.plugins.programs.dbt.models import Listed
from agent.plugins.programs.dbt.report import report_of
from agent.plugins.programs.dbt.results import Result, digest, outputs_of
from executors.base import AttemptSpec
from prime._contract import LEFT_FILE
from prime._dbt_contract import DESCRIPTIONS, LISTING, ORDERS, RESULTS, SELECT
from tests.api.asking import JOBS
from tests.api.repairing import Warehouse, job, warehouse
from tests.project.trees import lib

PARENTS = {"stage": ["raw.orders"], "orders": ["m.stage"], "costs": ["raw.costs"], "margin": ["m.orders", "m.costs"]}
HOOK = "hook"
INCREMENTAL: dict[str, Any] = {"kind": "incremental"}


@dataclass
class Dbt:
    """The job `models` in a warehouse. Each model NAME has the table `m.NAME` and tests such as `NAME_0`.

    Attributes:
        parents: the tables that each model reads, parents first.
        code: the content of files, by the name of a model or of any other file.
        broken: the names of the nodes that fail, or HOOK.
        kinds: the fields of `Model` for the incremental models, such as INCREMENTAL.
        ancestries: what the macros and parents of a model are like, by its name.
        shared: the models that another item builds too.
        refreshed: the models that the last attempt has refreshed.
        built: the models that the last attempt has run.
    """

    house: Warehouse
    parents: dict[str, list[str]] = field(default_factory=PARENTS.copy)
    tests: int = 1
    code: dict[str, str] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    built: list[str] = field(default_factory=list)
    kinds: dict[str, dict[str, Any]] = field(default_factory=dict)
    ancestries: dict[str, str] = field(default_factory=dict)
    shared: set[str] = field(default_factory=set)
    refreshed: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        noted = self.house.noted
        self.house.noted = lambda spec: self.attempted(noted(spec))  # type: ignore[method-assign]

    def _graph(self) -> Graph:
        models, tests = list[Model](), list[Node]()
        for name, reads in self.parents.items():
            node, own = f"model.shop.{name}", tuple(f"test.shop.{name}_{number}" for number in range(self.tests))
            checksum = digest(self.code.get(name, ""))
            kind: Any = {"code": checksum, **self.kinds[name]} if name in self.kinds else {"kind": "table"}
            if name in self.ancestries:
                kind |= {"ancestry": self.ancestries[name], "sql": kind.get("code", "")}
            models.append(Model(node, f"m.{name}", digest(node), tuple(reads), own, "dbt", checksum=checksum, **kind))
            tests += (Node(one, (f"m.{name}",), "dbt", checksum="1") for one in own)
        models += [msgspec.structs.replace(one, item="other") for one in models if one.name in self.shared]
        described = (Description(one.table, "<b>{{ all }}</b>", (("ID", "", "the key"),)) for one in models)
        return Graph(tuple(models), (), tuple(tests), tuple(f"lib/{one}" for one in self.parents), tuple(described))

    async def apply(self, *others: dict[str, Any], config: Any = None, path: str = JOBS, **keys: Any) -> Any:
        """Apply the job as the command line sends it, and some others."""
        file, graph = job("models", files=["lib"], task={"name": "dbt"}, **keys), self._graph()
        file["task"]["config"] |= {"MODELS": "true", "INSTALL": "false", **(config or {})}
        assets = {LISTING: dbt_models.encode(graph), DESCRIPTIONS: dbt_models.encode_descriptions(graph)[0]}
        specs: list[dict[str, Any]] = [{"path": "job.yaml", "yaml": json.dumps(one)} for one in (file, *others)]
        specs[0] |= lib({"dbt_project.yml": "", **self.code})
        specs[0]["assets"] = {name: base64.b64encode(data).decode() for name, data in assets.items()}
        return await self.house.agent.ok("POST", path, {"specs": specs})

    async def ended(self, runs: int) -> None:
        """Wait until so many runs have ended, and their results are examined."""
        await self.house.agent.until(lambda: len(self.house.agent.replica.table.rows.finished) >= runs)
        await self.house.wrong()

    async def run(self, *select: str, **sent: Any) -> str:
        """Return the id of a manual run that has ended."""
        made = await self.house.agent.ok("POST", "/api/v1/projects/p/jobs/models/runs", {"select": select, **sent})
        await self.house.agent.ended(run_id := str(made["run"]["id"]))
        return run_id

    def attempted(self, spec: AttemptSpec) -> AttemptSpec:
        """Leave the files of an attempt, and return it with its exit code."""
        inputs, out = spec.directory / "in", spec.directory / "out"
        if spec.environment["PRIME_INSTANCE"] != "dbt":
            return spec
        listed = Listed(listing := json.loads((inputs / LISTING).read_bytes()))
        before = listed.progress(
            json.loads((inputs / LEFT_FILE).read_bytes()) if (inputs / LEFT_FILE).exists() else {}, ""
        )
        chosen = self._chosen(json.loads(spec.environment.get(SELECT, "[]")))
        stopped, results = set[str](), list[Result]()
        for model in (one for one in listing["models"] if _name(one["id"]) in chosen or not chosen):
            for node in (one for one in (model["id"], *model["tests"]) if not before.has_done(one)):
                is_skipped = not stopped.isdisjoint((model["table"], *model["reads"]))
                results.append(Result(node, "skipped") if is_skipped else self._result(node))
                stopped |= set() if results[-1].done else {model["table"]}
        results += [Result("operation.shop.end", "error")] if HOOK in self.broken else []
        self.built = [_name(one.node) for one in results if one.is_table and one.status != "skipped"]
        outputs = outputs_of(results, before, resumable=True, host="", bytes_max=4000)
        ordered = json.loads((inputs / ORDERS).read_bytes())["refresh"] if (inputs / ORDERS).exists() else []
        if spec.environment.get("DBT_FULL_REFRESH"):
            ordered = [f"model.shop.{name}" for name, kind in self.kinds.items() if kind.get("full_refresh", True)]
        refreshed = [node for node in ordered if _name(node) in self.built]
        self.refreshed = [*map(_name, refreshed)]
        observed = listed.observations(refreshed, {}, {f"model.shop.{name}": 70 for name in self.kinds})
        outputs[RESULTS] = listed.results(results, before.kept, resumable=True, host="") | observed
        (out / "outputs.json").write_text(json.dumps(outputs))
        sql = {one.node: self.code.get(_name(one.node), "select 1") for one in results if one.is_table or one.failed}
        columns = {
            name: [{"name": "id", "type": "int"}, {"name": f"sum_{name}", "type": "real"}] for name in self.built
        }
        (out / "value").write_bytes(report_of(sql, {f"model.shop.{k}": v for k, v in columns.items()}, None)[0])
        code = int(not all(one.done for one in results))
        return replace(spec, environment={**spec.environment, "MOCK_EXIT_CODE": str(code)})

    def _chosen(self, choices: list[str]) -> set[str]:
        """Return the names of the models in some `ID[+]`."""
        below = {_name(choice.strip("+")) for choice in choices if choice.endswith("+")}
        for name, reads in self.parents.items():
            if any(read.removeprefix("m.") in below for read in reads):
                below.add(name)
        return below | {_name(choice.strip("+")) for choice in choices}

    def _result(self, node: str) -> Result:
        if node.startswith("test."):
            return Result(node, "fail", failures=2) if _name(node) in self.broken else Result(node, "pass")
        return Result(node, "error", "", 0.5) if _name(node) in self.broken else Result(node, "success", "", 1.5, 7)


def _name(node: str) -> str:
    return node.rpartition(".")[2]


@asynccontextmanager
async def dbt_house(root: Path) -> AsyncIterator[Dbt]:
    """An agent that runs schedules, with the stand-in for dbt."""
    async with warehouse(root) as house:
        yield Dbt(house)
