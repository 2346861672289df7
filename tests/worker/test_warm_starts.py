"""Which attempts may share a fork server, and what it gets of them."""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.render.compile import Compiled
from agent.plugins import shipped
from agent.worker.start.warm_starts import warm_start
from executors.base import WarmStart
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
    warm = warm_start(
        "p", "n", TASK, [*CONFIG, "PASSWORD", "PYTHONUNBUFFERED", "TZ", "PRIME_API", "OF_A_LATER_FEATURE"]
    )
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


CALL = {"FILE": "-m prime._task", "PRIME_CALL": "{}", "PRIME_VALUES": "{}", "PRIME_IMPORTS": "pandas yaml"}
FUNCTION = replace(
    TASK,
    environment={**CALL, "TZ": "UTC", "REQUIREMENTS": "packages.py"},
    secrets={"PRIME_SECRET_token": "x"},
    files={"packages.py": b"pandas", ".call.json": b"arguments"},
    programs=dict.fromkeys(shipped()["python"].programs, b""),
)


def of_function(before: str = "", **changes: object) -> WarmStart | None:
    task, script = replace(FUNCTION, **changes), shipped()["python"].version().entrypoint.script
    return warm_start("p", "n", task, [*task.environment, *task.secrets], ["sh", "-c", before + script])


def test_the_server_of_a_function_gets_no_argument_and_outlasts_an_edit() -> None:
    warm = of_function()
    assert warm.own_variables == ["PRIME_CALL", "PRIME_IMPORTS", "PRIME_SECRET_token", "PRIME_VALUES"]
    assert (warm.own_files, warm.imports) == ([".call.json", ".env", ".secret", ".values"], ["pandas", "yaml"])
    assert of_function(archives={"jobs.py": "edited"}).key == warm.key != of_function(files={"packages.py": b""}).key


def test_a_script_and_a_plugin_with_a_command_of_its_own_start_cold() -> None:
    assert of_function(environment={"FILE": "main.py"}) is None
    assert of_function(before="kinit && ") is None
