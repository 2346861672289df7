"""Which attempts may share a fork server, and what it gets of them."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.render.compile import Compiled
from agent.plugins import shipped
from agent.worker.warm_starts import warm_start
from prime._dag_contract import DAG_FILE, VALUES_FILE

CONFIG = {"REQUIREMENTS": "requirements.txt", "DSTART": "today", "PRIME_AIRFLOW": "task load", "PRIME_PARAMS": "{}"}
TASK = Compiled(
    instance="load",
    window=None,
    environment=CONFIG,
    secrets={"PASSWORD": "of airflow.env"},
    files={DAG_FILE: b"graph", VALUES_FILE: b"secrets", ".outputs.json": b"progress"},
    programs=dict.fromkeys(shipped()["airflow"].programs, b""),
    archives={"dags": "digest"},
)


def test_a_server_gets_only_the_config_and_the_layout() -> None:
    warm = warm_start("p", "n", TASK, [*CONFIG, "PASSWORD", "PYTHONUNBUFFERED", "PRIME_API", "OF_A_LATER_FEATURE"])
    assert warm.own_variables == ["DSTART", "OF_A_LATER_FEATURE", "PRIME_AIRFLOW", "PRIME_API", "PRIME_PARAMS"]
    assert warm.own_files == [".env", ".outputs.json", ".secret", VALUES_FILE]


def test_dags_share_a_server_only_with_the_same_namespace_files_and_programs() -> None:
    key = warm_start("p", "n", TASK, ()).key
    assert warm_start("p", "n", replace(TASK, instance="other", files={DAG_FILE: b"other"}), ()).key == key
    changed = replace(TASK, archives={"dags": "new"}), replace(TASK, programs=dict.fromkeys(TASK.programs, b"new"))
    others = [("q", "n", TASK), ("p", "m", TASK), *(("p", "n", task) for task in changed)]
    assert key not in {warm_start(*one, ()).key for one in others}


def test_a_run_of_an_earlier_release_and_a_dag_that_opts_out_start_cold() -> None:
    earlier = {path: data for path, data in TASK.programs.items() if not path.endswith("warm.py")}
    assert warm_start("p", "n", replace(TASK, programs=earlier), ()) is None
    assert warm_start("p", "n", replace(TASK, environment={"WARM_START": "false"}), ()) is None
