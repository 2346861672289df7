"""Which variables of an agent its local tasks get."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from agent.config.settings import AgentConfig, SettingsError
from agent.config.task_environment import for_development, passed


def chosen(names: str, environment: dict[str, str], **settings: Any) -> dict[str, str]:
    config = AgentConfig(data_dir=Path("data"), task_environment=tuple(names.split()), **settings)
    return passed(config, environment)


def test_tasks_get_only_the_variables_that_are_named_and_set() -> None:
    environment = {"A": "1", "AB": "2", "UV_INDEX": "3", "uv_index": "4", "EMPTY": ""}
    assert chosen("", environment) == {}
    assert chosen("A UV_* EMPTY UNSET", environment) == {"A": "1", "UV_INDEX": "3", "EMPTY": ""}


@pytest.mark.parametrize("name", ["*", "**", "A=b", "A B", "[A]", "$PATH"])
def test_what_is_no_name_is_refused(name: str) -> None:
    with pytest.raises(SettingsError) as refused:
        AgentConfig(data_dir=Path("data"), task_environment=("PATH", name))
    assert [fault.fields for fault in refused.value.faults] == [("task_environment",)]


def test_p8_no_pattern_passes_on_a_key_of_the_agent(tmp_path: Path) -> None:
    sources = tmp_path / "secrets.toml"
    sources.write_text('[shop]\nDB = {env = "SHOP_DB"}\n')
    environment = dict.fromkeys(("PRIME_TOKEN", "SHOP_DB", "PGPASSWORD", "AWS_SECRET_ACCESS_KEY", "SHOP_NAME"), "x")
    own = {"secret_sources": str(sources), "database": "postgresql://db/runs", "log_archive": "s3://logs"}
    assert set(chosen("*_* P* PRIME_*", environment, **own)) == {"SHOP_NAME"}
    assert set(chosen("*_* P*", environment, database="sqlite:///runs.db")) == set(environment) - {"PRIME_TOKEN"}
    assert set(chosen("PGPASSWORD", environment, **own)) == {"PGPASSWORD"}


def test_folders_of_path_mean_the_same_in_the_directory_of_a_task() -> None:
    assert chosen("PATH", {"PATH": "bin::/usr/bin"}) == {"PATH": f"{Path.cwd()}/bin:/usr/bin"}


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, "localhost,127.0.0.1"),
        ({"NO_PROXY": "a.example, localhost"}, "a.example,localhost,127.0.0.1"),
        ({"no_proxy": "*"}, "*"),
    ],
)
def test_a_task_behind_a_proxy_still_reaches_its_agent(given: dict[str, str], expected: str) -> None:
    found = chosen("*_proxy *_PROXY", {"http_proxy": "http://proxy.example", **given})
    assert found == {"http_proxy": "http://proxy.example", "no_proxy": expected, "NO_PROXY": expected}


def test_development_passes_on_programs_certificates_and_indexes_and_what_the_user_adds() -> None:
    wanted = dict.fromkeys(("PATH", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "UV_INDEX", "PIP_INDEX_URL", "MINE"), "/x")
    environment = wanted | {"PRIME_TASK_ENVIRONMENT": "MINE", "PYTHONPATH": "/x", "GITHUB_TOKEN": "x"}
    assert chosen(" ".join(for_development(environment)), environment) == wanted


@pytest.mark.parametrize(("development", "is_discovered"), [(True, False), (False, True)])
def test_in_development_git_finds_the_checkout_only_by_an_explicit_path(
    tmp_path: Path, *, development: bool, is_discovered: bool
) -> None:
    folder = tmp_path / ".prime/attempts/run/task/1"
    folder.mkdir(parents=True)
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    environment = passed(AgentConfig(data_dir=tmp_path / ".prime", development=development), {})

    def finds_checkout(*options: str) -> bool:
        command = ["git", *options, "rev-parse"]
        return not subprocess.run(command, cwd=folder, env=environment, capture_output=True, check=False).returncode

    assert (finds_checkout(), finds_checkout("-C", str(tmp_path))) == (is_discovered, True)
