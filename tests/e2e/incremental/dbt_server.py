"""A program for dbt's environment. It imports dbt once, and serves each line of its input in a fork.

A request runs the task `dbt`, plain dbt, or SQL. dbt takes the time for its batches from the request.
"""

from __future__ import annotations

import gc
import json
import os
import sys
import traceback
from datetime import datetime
from importlib import import_module
from pathlib import Path
from typing import Any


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
    connection.close()
    return found


def disturb(runner: Any, batch: str, *, dies: bool) -> None:
    """Let a batch such as `micro 2026-03-02` fail, or end the process when it is due."""
    original = runner.execute

    def execute(self: Any, model: Any, manifest: Any) -> Any:
        if f"{model.name} {self.batches[self.batch_idx][0]:%Y-%m-%d}" == batch:
            if dies:
                os._exit(137)
            raise RuntimeError("the warehouse is down")
        return original(self, model, manifest)

    runner.execute = execute


def serve(request: dict[str, Any]) -> Any:
    if "statements" in request:
        return query(request["target"], request["statements"])
    run: Any = import_module("dbt.task.run")
    run.get_invocation_started_at = lambda: datetime.fromisoformat(request["now"])
    os.environ.update(request["environment"])
    if "arguments" in request:
        return int(not import_module("dbt.cli.main").dbtRunner().invoke(request["arguments"]).success)
    disturb(run.MicrobatchBatchRunner, request["bad_batch"], dies=request["dies"])
    plugin = Path(os.environ["JOB_DIR"], "in/.prime-plugin")
    sys.path[:0] = [str(plugin), str(plugin / "lib")]
    return import_module("programs.dbt.task").main()


def main(adapter: str, log: str, result: str) -> None:
    for module in ("dbt.cli.main", "dbt.task.build", f"dbt.adapters.{adapter}"):
        import_module(module)
    gc.freeze()
    gc.disable()
    for line in sys.stdin:
        Path(result).write_text("137")
        if os.fork() == 0:
            output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
            os.dup2(output, 1)
            os.dup2(output, 2)
            try:
                Path(result).write_text(json.dumps(serve(json.loads(line)), default=str))
            except BaseException:
                traceback.print_exc()
            sys.stdout.flush()
            os._exit(0)
        os.wait()
        os.write(1, b"\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
