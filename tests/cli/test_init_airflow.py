"""`prime init` in the layouts of Airflow projects. uv resolves their packages from a folder of empty wheels."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.project import ProjectConfig
from agent.plugins.programs.airflow import version2, version3
from agent.project import children
from agent.project.airflow.versions import RELEASES
from agent.project.folder import load_folder
from agent.project.sent_files import Packer
from tests.cli.terminal import prime
from tests.plugins.attempts import wheel, write

PYTHON = f"3.{sys.version_info.minor}"
INDEX = {
    "apache_airflow": ("2.9.3", "2.10.3", "2.10.5", "2.11.2", "3.3.2"),
    "apache_airflow_providers_postgres": ("5.14.0", "6.5.0"),
    "apache_airflow_providers_google": ("19.0.0",),
    "apache_airflow_providers_microsoft_mssql": ("4.3.0",),
    "pandas": ("2.1.4", "3.0.0"),
    "sqlalchemy": ("2.0.59", "2.1.0"),
    "dbt_core": ("1.10.0", "2.0.0"),
    "dbt_duckdb": ("1.10.0",),
    "tiny": ("1.0", "2.0"),
}
DAG = "from airflow import DAG\n\nDAG('orders')\n"
COMPOSE = """\
x-airflow-common: &common
  image: ${AIRFLOW_IMAGE_NAME:-apache/airflow:2.9.3}
  environment:
    AIRFLOW__CORE__EXECUTOR: CeleryExecutor
    AIRFLOW__DATABASE__SQL_ALCHEMY_CONN: postgresql://airflow:pw-of-airflow@postgres/airflow
    AIRFLOW__CORE__DEFAULT_TIMEZONE: Asia/Tokyo
    AIRFLOW__SMTP__SMTP_PASSWORD: pw-of-smtp
    AIRFLOW_CONN_SHOP: postgresql://shop:pw-of-shop@db/shop
    AIRFLOW_VAR_BUCKET: exports
    REGION: ${REGION:-none}
    OUT: /opt/airflow/data/out
    PYTHONPATH: /opt/airflow/src
    _PIP_ADDITIONAL_REQUIREMENTS: ${_PIP_ADDITIONAL_REQUIREMENTS:-tiny<2}
  volumes:
    - ${AIRFLOW_PROJ_DIR:-.}/pipelines:/opt/airflow/dags
    - ./logs:/opt/airflow/logs
    - ./config:/opt/airflow/config
    - ./data:/opt/airflow/data
    - ./src:/opt/airflow/src
    - ./rates:/opt/airflow/rates:ro
    - {type: volume, source: models, target: /opt/airflow/models}
services:
  postgres: {image: "postgres:16", volumes: ["./pg:/var/lib/postgresql/data"]}
  airflow-worker: {<<: *common}
"""
TERRAFORM = """\
resource "google_composer_environment" "main" {
  config {
    software_config {
      image_version = "composer-3-airflow-2.10.5-build.9"
      airflow_config_overrides = {
        core-default_task_retries = "2"
        webserver-navbar_color    = "red"
      }
      pypi_packages = {
        tiny = "==1.0"
      }
      env_variables = {
        STAGE = "live"
        OWNER = var.owner
      }
    }
  }
}
"""


@dataclass
class Made:
    project: ProjectConfig
    airflow: AirflowConfig
    requirements: list[str]
    notes: str


Init = Callable[[dict[str, str]], Made]


@pytest.fixture
def init(tmp_path: Path) -> Init:
    for name, versions in INDEX.items():
        for version in versions:
            write(tmp_path, wheel(version, name=name))
    (tmp_path / "uv.toml").write_text(f'no-index = true\nfind-links = ["{tmp_path / "wheels"}"]\n')
    env = {"UV_CONFIG_FILE": str(tmp_path / "uv.toml"), "UV_OFFLINE": "1", "PRIME_PYTHON_CACHE": str(tmp_path / "c")}
    root = tmp_path / "shop"

    def run(files: dict[str, str]) -> Made:
        write(root, {name: text.encode() for name, text in files.items()})
        done = prime("init", "--ci", "none", folder=root, env=env)
        assert done.code == 0, done.err
        assert {name: (root / name).read_text() for name in files} == files
        assert "pw-of" not in done.err + (root / "optimus.yaml").read_text()
        folder = load_folder(root)
        assert folder.problems == []
        airflow = folder.project.namespaces[0].airflow
        lines = (root / airflow.requirements).read_text().splitlines()
        return Made(folder.project, airflow, [line for line in lines if not line.startswith("#")], done.err)

    return run


def test_init_knows_the_versions_that_the_reader_accepts() -> None:
    assert (*version2.SUPPORTED, *version3.SUPPORTED) == tuple(RELEASES)


def test_a_project_of_astronomer(init: Init) -> None:
    settings = """\
airflow:
  connections: [{conn_id: erp, conn_type: mssql, conn_password: pw-of-erp}]
  pools: [{pool_name: erp, pool_slot: 2}, {pool_name: , pool_slot: }]
"""
    made = init(
        {
            "Dockerfile": f"FROM astrocrpublic.azurecr.io/runtime:3.1-5-python-{PYTHON}\nENV STAGE=live A='b c'\n",
            "requirements.txt": "# ours\ntiny\n",
            "packages.txt": "libpq-dev\n",
            "airflow_settings.yaml": settings,
            ".env": "API_TOKEN=pw-of-api\nSIGN=a1b2c3d4e5f6a7b8c9\nAIRFLOW__CORE__FERNET_KEY=pw-of-airflow\n",
            "dags/orders.py": DAG + "import helpers.days\n",
            "helpers/days.py": "from airflow.providers.postgres.hooks.postgres import PostgresHook\n",
            "include/rates.csv": "1",
            "tests/test_dags.py": DAG,
        }
    )
    assert made.requirements == [
        "apache-airflow==3.3.2",
        "tiny==2.0",
        "apache-airflow-providers-microsoft-mssql==4.3.0",
        "apache-airflow-providers-postgres==6.5.0",
    ]
    assert (made.airflow.python, made.airflow.files, made.airflow.keep) == (
        PYTHON,
        ("include", "helpers"),
        ("include",),
    )
    secrets = {name: f"{{{{ .secret.{name} }}}}" for name in ("API_TOKEN", "SIGN")}
    assert made.airflow.env == {"STAGE": "live", "A": "b c", **secrets}
    assert made.project.config == {"scheduler": "external", "pool.erp": "2"}
    for part in ("Airflow 3.1", "libpq-dev", "secret import .env", "secret import airflow_settings.yaml"):
        assert part in made.notes


def test_a_project_with_the_official_compose_file(init: Init, tmp_path: Path) -> None:
    made = init(
        {
            "docker-compose.yaml": COMPOSE,
            ".env": "AIRFLOW_UID=501\nREGION=eu\n",
            "pipelines/orders.py": DAG + "import pandas\n",
            "config/airflow.cfg": "[core]\nfernet_key = pw-of-airflow\n",
            "config/airflow_local_settings.py": "",
            "config/google.json": '{"private_key": "-----BEGIN PRIVATE KEY-----"}',
            "data/seed.csv": "1",
            "src/days.py": "",
            "rates/eur.csv": "1",
        }
    )
    assert made.requirements == [
        "apache-airflow==2.11.2",
        "tiny==1.0",
        "apache-airflow-providers-postgres==5.14.0",  # it still has PostgresOperator
        "pandas==2.1.4",
    ]
    assert (made.airflow.dags, made.airflow.keep) == ("pipelines", ("data", "models"))
    assert made.airflow.files == ("config", "data", "src", "rates")
    assert made.airflow.env == {
        "AIRFLOW__CORE__DEFAULT_TIMEZONE": "Asia/Tokyo",
        "AIRFLOW__SMTP__SMTP_PASSWORD": "{{ .secret.AIRFLOW__SMTP__SMTP_PASSWORD }}",
        "REGION": "eu",
        "OUT": "$AIRFLOW_HOME/data/out",
    }
    assert (made.project.variables, "AIRFLOW_CONN_SHOP" in made.notes) == ({"bucket": "exports"}, True)
    packed, _errors = Packer(tmp_path / "shop").pack("", ["config"])
    assert list(packed["config"].listing.files) == ["config/airflow_local_settings.py"]


def test_a_compose_file_that_builds_its_image(init: Init) -> None:
    build = "{context: .., dockerfile: ops/Dockerfile, args: {VERSION: 2.10.5}}"
    made = init(
        {
            "ops/compose.yml": f"services:\n  a: {{build: {build}, volumes: ['../etl/dags:/opt/airflow/dags']}}\n",
            "ops/Dockerfile": "ARG VERSION=3.0.0\nFROM apache/airflow:${VERSION}\nCOPY ops/more.txt /\n"
            "RUN pip install --no-cache-dir \\\n  -r /more.txt 'pandas>2' && true\n",
            "ops/more.txt": "tiny==0.9\n",
            "etl/dags/orders.py": DAG,
        }
    )
    assert made.airflow.dags == "etl/dags"
    assert made.requirements == ["apache-airflow==2.10.5", "tiny==2.0", "pandas==2.1.4"]
    assert "tiny 0.9 to 2.0" in made.notes


def test_no_login_reaches_the_files_of_the_project(init: Init) -> None:
    service = "{build: {args: {TOKEN: $TOKEN, U: $U}}, environment: {AIRFLOW__A__B: 'x-${TOKEN}'}}"
    made = init(
        {
            "compose.yml": f"services: {{a: {service}}}",
            ".env": "TOKEN=pw-of-git\nU=pw-of-index\n",
            "Dockerfile": "FROM apache/airflow:2.10.5\nARG TOKEN\nARG U\n"
            "RUN pip install --extra-index-url http://$U:$TOKEN@127.0.0.1:1/simple tiny\n",
            "dags/orders.py": DAG,
        }
    )
    assert made.requirements[1] == "--extra-index-url http://127.0.0.1:1/simple"
    assert (made.airflow.env, "logins" in made.notes) == ({"AIRFLOW__A__B": "{{ .secret.AIRFLOW__A__B }}"}, True)


def test_a_project_of_mwaa(init: Init) -> None:
    made = init(
        {
            "requirements/requirements.txt": '-c "http://127.0.0.1:1/constraints-2.10.3/constraints-3.11.txt"\n',
            "startup_script/startup.sh": 'export STAGE="live"\nsudo yum -y install libaio\npip install tiny\n',
            "dags/orders.py": DAG + "from airflow.operators.postgres_operator import PostgresOperator\n",
            "plugins/macros.py": "",
        }
    )
    assert made.requirements == ["apache-airflow==2.10.3", "tiny==2.0", "apache-airflow-providers-postgres==5.14.0"]
    assert (made.airflow.plugins, made.airflow.keep, made.airflow.env) == ("plugins", (), {"STAGE": "live"})
    assert ("libaio" in made.notes, "constraints" in made.notes) == (True, True)


def test_a_project_of_composer(init: Init) -> None:
    dag = DAG + "from airflow.providers.google.cloud.operators import bigquery\n"
    made = init({"infra/main.tf": TERRAFORM, "workflows/sales/orders.py": dag})
    assert made.airflow.dags == "workflows"
    assert made.requirements == ["apache-airflow==2.10.5", "tiny==1.0", "apache-airflow-providers-google==19.0.0"]
    expected = {"AIRFLOW__CORE__DEFAULT_TASK_RETRIES": "2", "STAGE": "live", "OWNER": "{{ .secret.OWNER }}"}
    assert made.airflow.env == expected


@pytest.mark.parametrize("locked", ["3.3.2", "3.1.0"])
def test_a_project_of_uv_keeps_its_lock_file_if_prime_supports_its_airflow(init: Init, locked: str) -> None:
    packages = {"apache-airflow": locked, "tiny": "1.0"}
    made = init(
        {
            "pyproject.toml": '[project]\nname = "shop"\ndependencies = ["apache-airflow>=3", "tiny", "own"]\n'
            "[tool.uv.sources]\nown = {workspace = true}\n",
            "uv.lock": "".join(f'[[package]]\nname = "{name}"\nversion = "{one}"\n' for name, one in packages.items()),
            "dags/orders.py": DAG + "from shop import days\n",
            "src/shop/days.py": "",
        }
    )
    if locked == "3.3.2":
        assert (made.airflow.requirements, made.airflow.files) == ("uv.lock", ("src", "pyproject.toml"))
    else:
        assert (made.requirements, made.airflow.files) == (["apache-airflow==3.3.2", "tiny==1.0"], ("src",))
        assert "tool.uv.sources: own" in made.notes


def test_a_package_whose_modules_would_hide_others_stays_off_the_path(init: Init) -> None:
    package = {"utils/email.py": "", "utils/days/month.py": "", "requirements.txt": "apache-airflow==3.3.2"}
    made = init({**package, "dags/orders.py": "from utils.email import send\n"})
    assert (made.airflow.requirements, made.airflow.files) == ("requirements.txt", ("utils/days", "utils/email.py"))


def test_broken_files_and_unknown_packages_still_give_a_project(init: Init) -> None:
    broken = {
        "compose.yaml": "a: [",
        "pyproject.toml": "[",
        "airflow_settings.yaml": "airflow: 1",
        "Dockerfile": "FROM",
    }
    made = init({**broken, "requirements.txt": "nowhere\n", "dags/orders.py": "from airflow.sdk import dag\n"})
    assert made.requirements == ["apache-airflow==3.3.2", "nowhere"]
    assert ("no version of Airflow was found" in made.notes, "cannot be resolved" in made.notes) == (True, True)


def test_a_folder_with_only_airflow_cfg_is_not_listed_and_an_old_image_decides_the_python(init: Init) -> None:
    files = {"compose.yaml": COMPOSE.replace("2.9.3", "2.8.1"), "pipelines/orders.py": DAG, ".python-version": "3.12"}
    made = init({**files, "config/airflow.cfg": "[core]\n"})
    assert (made.airflow.files, "Python 3.8" in made.notes) == ((), True)


def test_a_pin_that_does_not_fit_gives_way_to_a_version_that_behaves_like_the_image(init: Init) -> None:
    files = {"Dockerfile": f"FROM apache/airflow:3.1.5-python{PYTHON}", "requirements.txt": "sqlalchemy==2.0.45"}
    assert init({**files, "dags/orders.py": DAG}).requirements == ["apache-airflow==3.3.2", "sqlalchemy==2.0.59"]


def test_the_local_runner_of_mwaa_with_dbt(init: Init) -> None:
    volumes = "['${PWD}/dags:/usr/local/airflow/dags', '${PWD}/data:/data/']"
    compose = f"services: {{runner: {{image: 'amazon/mwaa-local:2_10', volumes: {volumes}}}}}"
    files = {"docker/docker-compose-local.yml": compose, "requirements/requirements.txt": "dbt-duckdb"}
    made = init({**files, "dags/orders.py": DAG, "data/a.csv": "1"})
    assert made.airflow.keep == ("data",)
    assert made.requirements == ["apache-airflow==2.10.5", "dbt-duckdb==1.10.0", "dbt-core==1.10.0"]


def test_a_python_that_only_a_cached_environment_has_is_not_available(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(tmp_path / "cache"))
    (tmp_path / "in").mkdir()
    (python := tmp_path / "python").symlink_to(Path(sys.executable).resolve())
    children.installed(tmp_path, {"PYTHON": str(python)})
    assert children.has_python(str(python))
    python.unlink()
    assert not children.has_python(str(python))
