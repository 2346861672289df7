"""`prime init` in a dbt repository. `tests/e2e/test_dbt_repairs.py` runs such a job."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from agent.project.sent_files import Packer
from tests.cli.terminal import prime
from tests.plugins.attempts import Files, write
from tests.plugins.real_packages import DBT_POSTGRES

PROJECT = "\ufeffname: shop\r\nprofile: warehouse\r\n"
PROFILE = """
warehouse:
  target: "{{ env_var('TARGET', 'prod') }}"
  outputs:
    prod: {type: postgres, host: "{{ env_var('HOST') }}", password: "{{ env_var('DB_PASSWORD') }}"}
    dev: {type: duckdb, path: "{{ env_var('UNUSED') }}"}
"""


def made(folder: Path, files: Files) -> tuple[dict[str, Any], str]:
    """Return the job and the notes."""
    write(folder, files)
    done = prime("init", folder=folder, env={"HOME": str(folder / "home")})
    assert (done.code, [path.name for path in (folder / "jobs").iterdir()]) == (0, ["shop"]), done.err
    return yaml.safe_load((folder / "jobs/shop/job.yaml").read_text()), done.err


def test_the_job_has_the_project_with_its_profile_and_local_packages_and_no_artifacts(tmp_path: Path) -> None:
    model = "{{ config(materialized='incremental') }} {{ env_var('DSTART') }} {{ env_var('OPTIONAL', 1) }}"
    sent = {"dbt/dbt_project.yml": PROJECT, "dbt/models/target/a.sql": model, "config/profiles.yml": PROFILE}
    sent |= {"dbt/packages.yml": "packages: [{local: ../shared}]", "shared/dbt_project.yml": "name: shared"}
    unsent = dict.fromkeys(("dbt/target/a.json", "dbt/logs/dbt.log", "dbt/env/pyvenv.cfg", "dbt/dev.duckdb"), "")
    job, notes = made(tmp_path, sent | unsent)
    packed, _errors = Packer(tmp_path).pack("jobs/shop/job.yaml", job["files"])
    assert {path for one in packed.values() for path in one.listing.files} == {*sent}
    assert job["task"]["config"] == {
        "MODELS": "true",
        "TABLE_STATS": "true",
        "DIR": "dbt",
        "INCREMENTAL": "repair",
        "REPLACE_BATCHES": "true",
        "PACKAGES": "dbt-core>=1.8,<1.12 dbt-postgres",
        "DBT_PROFILES_DIR": "../config",
        "DB_PASSWORD": "{{ .secret.DB_PASSWORD }}",
    }
    assert [word in notes for word in ("HOST;", "incremental", "OPTIONAL", "UNUSED")] == [True, True, False, False]


@pytest.mark.parametrize(("path", "is_noted"), [("shop.duckdb", True), ("/srv/shop.duckdb", False), ("md:shop", False)])
def test_a_relative_duckdb_file_is_noted(tmp_path: Path, path: str, is_noted: bool) -> None:
    profile = f"warehouse: {{outputs: {{dev: {{type: duckdb, path: '{path}'}}}}}}"
    _job, notes = made(tmp_path, {"dbt_project.yml": PROJECT, "profiles.yml": profile})
    assert ("allow: [new_files]" in notes) == is_noted


def lock(**versions: str) -> str:
    return "".join(f'[[package]]\nname = "{name}"\nversion = "{version}"\n' for name, version in versions.items())


@pytest.mark.parametrize(
    ("files", "packages", "noted"),
    [
        (
            {"requirements.txt": "dbt_postgres==1.9.1 # via dbt-core\r\ndbt-core == 1.9.4\r\npandas==2.2.3"},
            "==1.9.4 dbt_postgres==1.9.1 pandas==2.2.3",
            "1.9.4",
        ),
        ({"requirements.txt": "dbt-postgres~=1.8".encode("utf-8-sig")}, ">=1.8,<1.12 dbt-postgres~=1.8", "1.11"),
        ({"requirements.txt": "flask", "requirements/dbt.txt": "dbt-core==1.12.1"}, "==1.12.1 dbt-postgres", "GitHub"),
        ({"pyproject.toml": 'project.dependencies = ["dbt-core (>=1.10)"]'}, ">=1.10,<1.12 dbt-postgres", "1.11"),
        ({"pyproject.toml": 'dependency-groups.dev = ["ruff", "dbt-core==1.9.4"]'}, "==1.9.4 dbt-postgres", "1.9.4"),
        ({"pyproject.toml": '[tool.poetry.dependencies]\ndbt-core = "1.8.9"'}, "==1.8.9 dbt-postgres", "1.8.9"),
        ({"Pipfile": '[packages]\ndbt-core = "==1.8.9"'}, "==1.8.9 dbt-postgres", "1.8.9"),
        (
            {"pyproject.toml": 'project.dependencies = ["dbt-postgres"]', "pdm.lock": lock(dbt_core="1.11.2")},
            "==1.11.2 dbt-postgres",
            "1.11.2",
        ),
        ({"requirements.txt": "dbt-core>=1.7.9,<1.8.0"}, ">=1.8,<1.12 dbt-postgres", "1.8 or later"),
        ({"requirements.txt": "dbt-postgres==1.5.0\nagate==1.6"}, ">=1.8,<1.12 dbt-postgres agate", "1.8 or later"),
        ({"requirements.txt": "dbt\ndbt-core==1.9.4"}, "==1.9.4 dbt-postgres", "left out"),
        ({"requirements.txt": "dbt==0.21.1"}, ">=1.8,<1.12 dbt-postgres", "no longer supports"),
        ({"requirements.txt": "dbt-core>=1.0,<2"}, ">=1.8,<1.12 dbt-postgres", "1.11"),
        ({"vars.yml": ""}, ">=1.12,<1.13 dbt-postgres", "1.12"),
        ({"vars.yml": "", "requirements.txt": "dbt-core==1.9.4"}, "==1.9.4 dbt-postgres", "vars.yml"),
        ({"dbt_project.yml": PROJECT + "require-dbt-version: '>=1.12.0'"}, ">=1.12.0,<1.13 dbt-postgres", "1.12"),
        ({"dbt_project.yml": PROJECT + "require-dbt-version: [1.9.4]"}, "==1.9.4,<1.10 dbt-postgres", "1.9"),
        ({"dbt_project.yml": PROJECT + "require-dbt-version: <1.6.0"}, ">=1.8,<1.12 dbt-postgres", "require-dbt"),
    ],
)
def test_the_versions_are_those_of_the_repository(tmp_path: Path, files: Files, packages: str, noted: str) -> None:
    job, notes = made(tmp_path, {"dbt_project.yml": PROJECT, "profiles.yml": PROFILE, **files})
    assert job["task"]["config"]["PACKAGES"] == f"dbt-core{packages}"
    assert noted in notes


@pytest.mark.parametrize(
    ("files", "packages"),
    [
        ({"requirements.txt": "dbt-core>=2.0.0rc1"}, "dbt-core>=2.0.0rc1"),
        ({"requirements.txt": "dbt==2.0.9\npandas==2.2.3"}, "dbt==2.0.9 pandas==2.2.3"),
        ({"requirements.txt": "dbt>=2\ndbt-postgres"}, "dbt>=2"),
        ({"pyproject.toml": 'project.dependencies = ["dbt"]'}, "dbt"),
        ({"requirements.txt": "dbt-oss"}, "dbt-oss"),
        ({"dbt_project.yml": PROJECT + "require-dbt-version: '>=2.0.0'"}, "dbt>=2"),
    ],
)
def test_a_repository_with_dbt_2_keeps_it_without_the_settings_of_dbt_1(
    tmp_path: Path, files: Files, packages: str
) -> None:
    job, notes = made(tmp_path, {"dbt_project.yml": PROJECT, "profiles.yml": PROFILE, **files})
    config = job["task"]["config"]
    assert (config["PACKAGES"], config["INCREMENTAL"], "REPLACE_BATCHES" in config) == (packages, "show", False)
    assert "experimental" in notes


@pytest.mark.parametrize("name", ["uv.lock", "poetry.lock"])
def test_a_lock_file_also_decides_the_indirect_packages(tmp_path: Path, name: str) -> None:
    files = {"dbt/dbt_project.yml": PROJECT, "dbt/profiles.yml": PROFILE}
    files["pyproject.toml"] = 'project.dependencies = ["dbt-postgres"]'
    files[name] = lock(dbt_core="1.9.4", dbt_postgres="1.9.1", agate="1.9.0")
    job, _notes = made(tmp_path, files)
    named = job["task"]["config"]["REQUIREMENTS"]
    if name == "uv.lock":
        assert (named, job["files"]) == ("uv.lock", ["dbt", "pyproject.toml", "uv.lock"])
    else:
        assert job["files"] == ["dbt", "jobs/shop/constraints.txt", named]
        words = [word for file in job["files"][1:] for word in (tmp_path / file).read_text().split()]
        assert words == ["agate==1.9.0", "dbt-core==1.9.4", "dbt-postgres==1.9.1", "--constraint", "constraints.txt"]


def test_a_deep_project_gets_its_shared_folders_its_profile_and_the_owner_of_this_yaml(tmp_path: Path) -> None:
    project = """name: shop\nprofile: "{{ env_var('P', 'warehouse') }}"\nmacro-paths: [../macros, ../../../outside]"""
    files = {"data/dbt/dbt_project.yml": project, "data/dbt/profiles.yml": PROFILE, "data/macros/a.sql": ""}
    job, notes = made(tmp_path, {**files, "this.yaml": "owner: sales"})
    assert job["files"] == ["data/dbt", "data/macros"]
    assert "DB_PASSWORD" in job["task"]["config"]
    assert "owner" not in job
    assert "../../../outside" in notes


def test_a_missing_profile_is_written_beside_the_job_with_its_secret(tmp_path: Path) -> None:
    job, notes = made(tmp_path, {"dbt_project.yml": PROJECT, "requirements.txt": "dbt-postgres"})
    config = job["task"]["config"]
    file = f"{config['DBT_PROFILES_DIR']}/profiles.yml"
    assert job["files"] == ["dbt_project.yml", file]
    assert yaml.safe_load((tmp_path / file).read_text())["warehouse"]["outputs"]["prod"]["type"] == "postgres"
    assert config["DBT_ENV_SECRET_PASSWORD"] == "{{ .secret.DBT_ENV_SECRET_PASSWORD }}"
    assert "DBT_HOST" in notes


def test_a_project_at_the_top_sends_only_what_dbt_reads_and_a_new_part_gets_a_warning(tmp_path: Path) -> None:
    sent = {"dbt_project.yml": PROJECT + "model-paths: [./sql]\nclean-targets: ['target', 'dbt_packages']"}
    sent |= {"sql/a.sql": "from 'data/a.csv', 'b.csv' -- load dev.duckdb", "data/a.csv": "", "b.csv": ""}
    sent |= {"packages.yml": "packages: [{local: own/x}]", "own/x/dbt_project.yml": "", "ci/profiles.yml": PROFILE}
    unsent = dict.fromkeys(("README.md", "load/api.py", "target/a", "dbt_packages/a", "dev.duckdb"), "")
    (tmp_path / "seeds").mkdir()
    job, _notes = made(tmp_path, sent | unsent)
    packed, errors = Packer(tmp_path).pack("jobs/shop/job.yaml", job["files"])
    assert ({path for one in packed.values() for path in one.listing.files}, errors) == ({*sent}, [])
    assert "seeds" not in job["files"]

    job["task"]["config"] = {"PACKAGES": DBT_POSTGRES}  # without MODELS, no dbt is installed
    write(tmp_path, {"jobs/shop/job.yaml": yaml.safe_dump(job), "tests/new.sql": ""})
    done = prime("job", "validate", folder=tmp_path)
    (warning,) = (line for line in (done.out + done.err).splitlines() if "warning: files" in line)
    assert "tests" in warning


def test_the_profile_of_the_home_folder_is_never_used(tmp_path: Path) -> None:
    job, notes = made(tmp_path, {"dbt/dbt_project.yml": PROJECT, "home/.dbt/profiles.yml": PROFILE})
    assert (job["files"], "postgres" in str(job), "dbt/profiles.yml, with" in notes) == (["dbt"], False, True)


def test_a_file_that_is_no_yaml_creates_nothing_and_is_not_quoted(tmp_path: Path) -> None:
    write(tmp_path, {"dbt_project.yml": PROJECT, "profiles.yml": "a: 1\npassword: @sesame"})
    done = prime("init", folder=tmp_path)
    assert (done.code, "profiles.yml:2" in done.err, "sesame" in done.err) == (2, True, False)
    assert not (tmp_path / "prime.yaml").exists()


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
@pytest.mark.parametrize("file", ["dbt_project.yml", "profiles.yml", "requirements.txt"])
def test_a_file_that_is_not_utf8_is_named(tmp_path: Path, file: str, encoding: str) -> None:
    files = {"dbt_project.yml": PROJECT[1:], "profiles.yml": PROFILE, "requirements.txt": "dbt-postgres~=1.8"}
    write(tmp_path, {**files, file: f"{files[file]}\n# für März".encode(encoding)})
    done = prime("init", folder=tmp_path, env={"HOME": str(tmp_path / "home")})
    assert (done.code, f"{file} is not UTF-8" in done.err) == (2, True), done.err


def test_keys_are_not_sent_and_the_password_of_any_target_is_refused(tmp_path: Path) -> None:
    sent = {"dbt_project.yml": PROJECT, "profiles.yml": PROFILE + "    ci: {password: sesame}", "seeds/secrets.csv": ""}
    unsent = {"gcp/shop[1].json": '{"private_key": "-----BEGIN PRIVATE KEY-----"}', "rsa.p8": "", "prod.env": ""}
    unused = {"docker-compose.yml": "POSTGRES_PASSWORD: postgres"}
    _job, notes = made(tmp_path, sent | unsent | unused)
    paths = {path.relative_to(tmp_path).as_posix() for path in Packer(tmp_path).paths("jobs/shop/job.yaml", ["."])}
    assert paths & {*sent, *unsent} == {*sent}
    assert ("rsa.p8" in notes, "profiles.yml:7" in notes, "docker-compose.yml:1" in notes) == (True, True, False)
    done = prime("job", "validate", folder=tmp_path)
    assert (done.code, "profiles.yml:7" in done.out + done.err) == (1, True)
