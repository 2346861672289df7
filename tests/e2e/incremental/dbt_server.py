"""A program for dbt's environment. It serves all lines of its input in one process, which spares dbt's start.

A request runs the task `dbt`, plain dbt, or SQL. dbt takes the time for its batches from the request.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from contextlib import ExitStack, chdir
from datetime import datetime
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from typing import Any
from unittest.mock import patch

BATCH = "dbt.task.run.MicrobatchBatchRunner.execute"
WRAPPED = (  # by the task, so they are restored after it
    "dbt.graph.selector.NodeSelector.filter_selection",
    "dbt.context.providers.ModelContext.generate_builtins",
    "dbt.compilation.Compiler.compile",
    "dbt.compilation.Compiler._create_node_context",
    "dbt.adapters.base.impl.BaseAdapter.get_incremental_strategy_macro",
    "dbt.task.run.ModelRunner.execute",
    "dbt.task.run.RunTask.run_queue",
    "dbt.materializations.incremental.microbatch.MicrobatchBuilder.build_batches",
    "jinja2.runtime.Context.resolve_or_missing",
)


def query(target: dict[str, Any], statements: list[str]) -> list[Any]:
    """Return the rows of each statement."""
    if target["type"] == "duckdb":
        connection = import_module("duckdb").connect(target["path"])
    else:
        connection = import_module("psycopg2").connect(**{key: target[key] for key in ("host", "user", "dbname")})
        connection.autocommit = True
    cursor = connection.cursor()
    found = []
    for statement in statements:
        cursor.execute(statement)
        found.append(cursor.fetchall() if cursor.description else [])
    cursor.close()
    connection.close()
    return found


def disturbed(original: Any, batch: str) -> Any:
    """Return a method of dbt with which a batch such as `micro 2026-03-02` fails."""

    def execute(self: Any, model: Any, manifest: Any) -> Any:
        if f"{model.name} {self.batches[self.batch_idx][0]:%Y-%m-%d}" == batch:
            raise RuntimeError("the warehouse is down")
        return original(self, model, manifest)

    return execute


def serve(request: dict[str, Any], adapter: str, stack: ExitStack) -> Any:
    if "statements" in request:
        return query(request["target"], request["statements"])
    stack.enter_context(chdir("/"))
    stack.enter_context(patch.dict(os.environ, request["environment"]))
    stack.enter_context(patch("dbt.task.run.get_invocation_started_at", lambda: datetime.fromisoformat(request["now"])))
    if adapter == "duckdb":
        stack.callback(resolve_name("dbt.adapters.duckdb.connections.DuckDBConnectionManager.close_all_connections"))
        stack.enter_context(patch("duckdb.connect", resolve_name("duckdb.connect")))
    if "arguments" in request:
        return int(not import_module("dbt.cli.main").dbtRunner().invoke(request["arguments"]).success)

    for name in WRAPPED:
        stack.enter_context(patch(name, resolve_name(name)))
    stack.enter_context(patch(BATCH, disturbed(resolve_name(BATCH), request["bad_batch"])))
    plugin = Path(os.environ["JOB_DIR"], "in/.prime-plugin")
    stack.enter_context(patch("sys.path", [str(plugin), str(plugin / "lib"), *sys.path]))
    return import_module("programs.dbt.task").main()


def keep_compiled_templates() -> None:
    """Let Jinja compile each text once. dbt would spend most of a build on that."""
    environment = resolve_name("jinja2.Environment")
    original = environment.compile
    known: dict[object, Any] = {}

    def compile_once(self: Any, source: str) -> Any:
        key = (type(self), source)
        if key not in known:
            known[key] = original(self, source)
        return known[key]

    environment.compile = compile_once


def main(adapter: str, log: str) -> None:
    import_module("dbt.cli.main")
    keep_compiled_templates()
    gc.freeze()
    responses = os.fdopen(os.dup(1), "w")
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    for line in sys.stdin:
        os.ftruncate(output, 0)
        with ExitStack() as stack:
            response = serve(json.loads(line), adapter, stack)
        sys.stdout.flush()
        print(json.dumps(response, default=str), file=responses, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
