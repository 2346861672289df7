"""The warnings about settings of an Airflow project that prime would ignore."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.settings import setting_warnings
from tests.plugins.attempts import write

PINNED = {"requirements.txt": "apache-airflow[http]==3.3.2\n"}
CONFIG = """\
[core]
default_timezone = Asia/Tokyo
default_task_retries = 0
fernet_key = pw-1
[database]
sql_alchemy_conn = postgresql://a:pw-2@db/a
[scheduler]
catchup_by_default = True
[smtp]
smtp_password = pw-3%
[shop]
url = pw-4
"""
HOOKS = "@hookimpl\ndef on_dag_run_failed(dag_run, msg): ...\ndef task_instance_mutation_hook(task_instance): ...\n"


def warnings(
    root: Path, sent: dict[str, str], unsent: dict[str, str], version: str = "3.3.2", **env: str
) -> list[tuple[str, int, str]]:
    write(root, {name: text.encode() for name, text in (sent | unsent).items()})
    source = AirflowConfig(dags="dags", requirements="requirements.txt", env=env)
    return [(one.file, one.line, one.message) for one in setting_warnings(root, source, sent, version)]


def test_an_unused_config_is_named_with_the_settings_that_matter_and_no_password(tmp_path: Path) -> None:
    ((file, _line, text),) = warnings(tmp_path, PINNED, {"config/airflow.cfg": CONFIG})
    assert file == "config/airflow.cfg"
    assert text.rpartition(": ")[2].split(", ") == [
        "AIRFLOW__CORE__DEFAULT_TIMEZONE=Asia/Tokyo",
        "AIRFLOW__SCHEDULER__CATCHUP_BY_DEFAULT=True",
        "AIRFLOW__SMTP__SMTP_PASSWORD",
        "AIRFLOW__SHOP__URL",
    ]
    env = dict.fromkeys(("AIRFLOW__CORE__DEFAULT_TIMEZONE", "AIRFLOW__SMTP__SMTP_PASSWORD", "AIRFLOW__SHOP__URL"), "a")
    assert warnings(tmp_path, PINNED, {}, "2.11.2", **env) == []


def test_a_config_that_is_sent_needs_no_warning_and_a_broken_one_is_not_quoted(tmp_path: Path) -> None:
    assert warnings(tmp_path, PINNED | {"airflow.cfg": CONFIG}, {}) == []
    ((file, _line, text),) = warnings(tmp_path, PINNED, {"airflow.cfg": "pw-1"})
    assert (file, "pw-1" in text) == ("airflow.cfg", False)


@pytest.mark.parametrize(("version", "lines"), [("2.11.2", [2]), ("3.3.2", [2, 3])])
def test_functions_that_only_the_scheduler_calls(tmp_path: Path, version: str, lines: list[int]) -> None:
    module = {"config/airflow_local_settings.py": HOOKS}
    assert [line for _file, line, _text in warnings(tmp_path, PINNED | module, {}, version)] == lines
    assert ["add config to" in text for _file, _line, text in warnings(tmp_path, PINNED, module, version)] == [True]


@pytest.mark.parametrize(
    ("files", "count"),
    [
        ({"requirements.txt": "apache-airflow-providers-ftp==3.0\n# apache-airflow==2.11.2\n"}, 1),
        ({"requirements.txt": "apache-airflow>=2\n"}, 1),
        ({"requirements.txt": "-r base.txt\n", "base.txt": "Apache_Airflow == 2.11.2\n"}, 0),
        ({"requirements.txt": "", "uv.lock": '[[package]]\nname = "apache-airflow"\n'}, 0),
    ],
)
def test_an_airflow_without_a_pin(tmp_path: Path, files: dict[str, str], count: int) -> None:
    assert len(warnings(tmp_path, files, {})) == count
