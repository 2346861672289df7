"""The table of mounts in the key `airflow` of a namespace."""

import json
from typing import Any

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.project import parse_project

DAGS = {"/opt/airflow/dags": "flows"}


def read(**keys: Any) -> tuple[AirflowConfig | None, list[str]]:
    airflow = {name: value for name, value in {"dags": "dags", "requirements": "r.txt", **keys}.items() if value != ""}
    text = json.dumps({"project": {"name": "shop"}, "namespaces": [{"name": "sales", "airflow": airflow}]})
    project, problems = parse_project(text, "optimus.yaml")
    return project.namespaces[0].airflow if project else None, [one.key.partition("airflow.")[2] for one in problems]


def test_the_innermost_mount_has_a_path_and_kept_sources_are_not_sent() -> None:
    config, _ = read(mounts={"/opt/airflow/dags/stock/": "./stock", **DAGS, "/srv/out": "out"}, keep=["out"])
    assert config is not None
    assert config.entries == ("flows", "stock", "r.txt")
    assert config.dag_sources == ("flows", "stock")
    paths = ("/opt/airflow/dags/stock/a.py", "/opt/airflow/dags/stocks.py", "/opt/airflow/other")
    assert [*map(config.source_of, paths)] == ["stock/a.py", "flows/stocks.py", ""]


@pytest.mark.parametrize("key", ["exact_context", "deadlines", "hold_future_runs"])
def test_airflows_own_behaviour_cannot_be_turned_off(key: str) -> None:
    assert [read(**{key: value})[1] for value in (True, False)] == [[], [key]]


def test_an_image_needs_no_requirements() -> None:
    config, _ = read(mounts={"/app": "."}, home="/app/airflow", image="shop:1", requirements="", keep=["data"])
    assert config is not None
    assert (config.entries, config.dag_sources) == ((".",), ("airflow/dags",))


def test_a_secret_file_can_be_inside_a_mount_and_can_be_encoded() -> None:
    config, _ = read(mounts=DAGS, secret_files={"/opt/airflow/dags/key.json": "KEY", "/keys/a.p12": "base64:STORE"})
    assert config is not None
    assert config.secrets_of_files == {"KEY", "STORE"}


@pytest.mark.parametrize("target", ["/", "/etc", "/etc/ssl", "/usr/local", "/opt/../etc", "//etc", "data", "/a:b"])
def test_a_folder_of_the_system_is_no_target(target: str) -> None:
    assert read(mounts={**DAGS, target: "data"}) == (None, [f"mounts.{target}"])


@pytest.mark.parametrize(
    ("keys", "wrong"),
    [
        ({"mounts": {}}, "dags"),
        ({"image": "shop:1"}, "image"),
        ({"workspace": True, "env": {"WORKSPACE": "sales"}}, "workspace"),
        ({"mounts": DAGS, "shared_home": True}, "shared_home"),
        ({"workspace": True, "shared_home": True}, "shared_home"),
        ({"secret_files": {"/a": "KEY"}}, "secret_files"),
        ({"mounts": DAGS, "secret_files": {"/etc/key": "KEY"}}, "secret_files./etc/key"),
        ({"mounts": DAGS, "secret_files": {"/a": "keys/a.json"}}, "secret_files./a"),
        ({"mounts": DAGS, "secret_files": {"/a": "base64:AIRFLOW_VAR_KEY"}}, "secret_files./a"),
        ({"mounts": DAGS, "secret_files": {"/opt/airflow": "KEY"}}, "secret_files"),
        ({"mounts": DAGS, "secret_files": {"/a": "KEY", "/a/b": "KEY"}}, "secret_files"),
        ({"mounts": {**DAGS, "/a": "a"}, "secret_files": {"/a": "KEY"}}, "secret_files"),
        ({"mounts": DAGS, "secret_files": {f"/a{number}": "KEY" for number in range(51)}}, "secret_files"),
        ({"mounts": DAGS, "plugins": "plugins"}, "plugins"),
        ({"mounts": DAGS, "keep": ["data"]}, "keep"),
        ({"mounts": DAGS, "keep": ["flows"]}, "keep"),
        ({"mounts": {"/dags": "dags", "/opt/airflow": "home"}, "dags": "/dags", "keep": ["home"]}, "keep"),
        ({"mounts": {**DAGS, "/a": "a", "/a/b": "b"}, "keep": ["a"]}, "mounts"),
        ({"mounts": {**DAGS, "/a": "../a"}}, "mounts./a"),
        ({"mounts": {**DAGS, "/a": ""}}, "mounts./a"),
        ({"mounts": {**DAGS, "/a": "a", "/a/": "b"}}, "mounts./a/"),
        ({"mounts": DAGS | {f"/a{number}": "a" for number in range(200)}}, "mounts"),
    ],
)
def test_a_layout_that_tasks_could_not_get_is_refused(keys: dict[str, Any], wrong: str) -> None:
    assert read(**keys) == (None, [wrong])
