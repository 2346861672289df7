"""`prime init` in the layouts of Airflow projects. uv resolves their packages from an index of empty wheels."""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.project import ProjectConfig
from agent.project import children
from agent.project.airflow.setups.constraints import SETTING, published_constraints
from agent.project.airflow.setups.repository import Repository
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.versions import OLDEST, PYTHONS
from agent.project.folder import load_folder
from agent.project.sent_files import Packer
from tests.cli.terminal import UNUSED_URL, prime
from tests.plugins.attempts import wheel, write
from tests.project.captures import captured

pytestmark = pytest.mark.system


PYTHON = f"3.{sys.version_info.minor}"
INDEX = {  # each version with the year of its release
    "apache_airflow": {"2.9.3": 2011, "2.10.3": 2012, "2.10.5": 2013, "3.1.5": 2015, "2.11.2": 2016, "3.3.2": 2017},
    "apache_airflow_providers_postgres": {"5.14.0": 2010, "6.5.0": 2014},
    "apache_airflow_providers_google": {"19.0.0": 2010},
    "apache_airflow_providers_microsoft_mssql": {"4.3.0": 2010},
    "pandas": {"2.1.4": 2010, "3.0.0": 2010},
    "pyarrow": {"16.0": 2010, "27.0": 2020},
    "sqlalchemy": {"2.0.59": 2016, "2.1.0": 2017},
    "dbt_core": {"1.10.0": 2010, "2.0.0": 2010},
    "tiny": {"1.0": 2010, "1.5": 2014, "2.0": 2020},
}
CONSTRAINTS = {
    f"/mirror/constraints-2.9.3/constraints-{PYTHON}.txt": b"# of 2.9.3\r\nTiny==1.0\r\npyarrow==16.0\r\n",
    f"/portal/constraints-2.9.3/constraints-{PYTHON}.txt": b"<html>Sign in</html>",
}
DAG = "from airflow import DAG\n\nDAG('orders')\n"
COMPOSE = """\
x-airflow-common: &common
  image: ${AIRFLOW_IMAGE_NAME:-apache/airflow:2.9.3}
  environment:
    AIRFLOW__CORE__EXECUTOR: CeleryExecutor
    AIRFLOW__DATABASE__SQL_ALCHEMY_CONN: postgresql://airflow:pw-of-airflow@postgres/airflow
    AIRFLOW__CORE__DEFAULT_TIMEZONE: Asia/Tokyo
    AIRFLOW__DAG_PROCESSOR__DAG_IMPORTER_CONFIGS: '["importers.Toml"]'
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
  db: {image: "postgres:16", ports: [5433:5432]}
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
    sent: set[str]


Init = Callable[..., Made]


class Index(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if "/constraints-" in self.path:
            self.send_response(200 if self.path in CONSTRAINTS else 404)
            self.end_headers()
            self.wfile.write(CONSTRAINTS.get(self.path, b""))
            return
        _, kind, name, version, *_ = self.path.replace("-", "_").split("/")
        files = [
            {
                "filename": (file := f"{name}-{one}-py3-none-any.whl"),
                "url": f"{one}/{file}",
                "hashes": {"sha256": hashlib.sha256(*wheel(one, name=name).values()).hexdigest()},
            }
            | ({"upload-time": f"{year}-01-01T00:00:00Z"} if kind == "dated" else {})
            for one, year in INDEX.get(name, {}).items()
        ]
        (body,) = wheel(version, name=name).values() if version else [json.dumps({"files": files}).encode()]
        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.pypi.simple.v1+json")
        self.end_headers()
        self.wfile.write(body)

    def do_HEAD(self) -> None:
        self.send_error(405)

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture(scope="module")
def index() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Index) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(autouse=True)
def _airflow_runs_on_this_python(monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine may have no older Python, and the packages of these tests need none."""
    monkeypatch.setitem(OLDEST, sys.version_info.minor, OLDEST[min(sys.version_info.minor, 12)])
    for major, (lowest, highest) in PYTHONS.items():
        monkeypatch.setitem(PYTHONS, major, (lowest, max(highest, sys.version_info.minor)))


@pytest.fixture
def init(tmp_path: Path, index: str) -> Init:
    root = tmp_path / "shop"
    env = {"UV_PYTHON_DOWNLOADS": "never", "UV_HTTP_RETRIES": "0", "PRIME_PYTHON_CACHE": str(tmp_path.parent / "init")}

    def run(files: dict[str, str], *options: str, kind: str = "dated", committed: int = 0) -> Made:
        write(root, {name: text.encode() for name, text in files.items()})
        for command in ("init", "add .", "-c user.name=a -c user.email=a@b commit -m a") if committed else ():
            dated = {**os.environ, "GIT_COMMITTER_DATE": f"{committed}-06-01T00:00:00Z"}
            subprocess.run(["git", *command.split()], cwd=root, env=dated, check=True, capture_output=True)
        done = prime("init", "--ci", "none", *options, folder=root, env={**env, "UV_DEFAULT_INDEX": f"{index}/{kind}"})
        assert done.code == 0, done.err
        assert {name: (root / name).read_text() for name in files} == files
        assert "pw-of" not in done.err + (root / "prime.yaml").read_text()
        folder = load_folder(root)
        assert folder.problems == []
        airflow = folder.project.namespaces[0].airflow
        lines = (root / airflow.requirements).read_text().splitlines()
        packer = Packer(root)
        packer.password_exemptions = re.findall(r'"([^"]+#[0-9a-f]{8})"', done.err)  # those that init has named
        packed, errors = packer.pack("", airflow.entries)
        sent = {file for archive in packed.values() for file in archive.listing.files}
        assert (errors, [file for file in sent if "pw-of" in (root / file).read_text()]) == ([], [])
        return Made(
            folder.project,
            airflow,
            [line for line in lines if not line.startswith("#")],
            done.err,
            sent - {airflow.requirements},
        )

    return run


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
    assert (made.airflow.python, made.airflow.keep) == (PYTHON, ("include",))
    assert made.airflow.source_of("/usr/local/airflow/helpers/days.py") in made.sent
    secrets = {name: f"{{{{ .secret.{name} }}}}" for name in ("API_TOKEN", "SIGN")}
    assert made.airflow.env == {"STAGE": "live", "A": "b c", "PYTHONPATH": "/usr/local/airflow", **secrets}
    assert made.project.config == {"scheduler": "external", "pool.erp": "2"}
    for part in (
        "Airflow 3.1",
        "libpq-dev",
        "airflow.image",
        "secret import .env",
        "secret import airflow_settings.yaml",
    ):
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
        "tiny==1.5",
        "apache-airflow-providers-postgres==5.14.0",  # it still has PostgresOperator
        "pandas==2.1.4",
        "pyarrow==16.0",
    ]
    same = {f"/opt/airflow/{name}": name for name in ("config", "data", "src", "rates", "models")}
    assert (made.airflow.mounts, made.airflow.keep) == (
        {"/opt/airflow/dags": "pipelines", **same},
        ("data", "models", "src"),
    )
    assert (made.airflow.workspace, made.airflow.upgraded_from) == (True, "2.9.3")
    assert made.airflow.external_assets == ()
    assert made.airflow.env == {
        "AIRFLOW__CORE__EXECUTOR": "CeleryExecutor",
        "PYTHONPATH": "/opt/airflow/src",
        "AIRFLOW__CORE__DEFAULT_TIMEZONE": "Asia/Tokyo",
        "AIRFLOW__DAG_PROCESSOR__DAG_IMPORTER_CONFIGS": '["importers.Toml"]',
        "AIRFLOW__SMTP__SMTP_PASSWORD": "{{ .secret.AIRFLOW__SMTP__SMTP_PASSWORD }}",
        "REGION": "eu",
        "OUT": "/opt/airflow/data/out",
    }
    assert (made.project.variables, "AIRFLOW_CONN_SHOP" in made.notes) == ({"bucket": "exports"}, True)
    assert {"config/airflow_local_settings.py", "data/seed.csv"} < made.sent
    assert ("config/google.json" in made.sent, "5433:5432" in made.notes, "host postgres" in made.notes) == (
        False,
        True,
        False,
    )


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
    assert made.airflow.mounts == {"/opt/airflow/dags": "etl/dags"}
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
    assert made.requirements[0] == "--extra-index-url http://127.0.0.1:1/simple"
    assert (made.airflow.env["AIRFLOW__A__B"], "credentials" in made.notes) == ("{{ .secret.AIRFLOW__A__B }}", True)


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
    assert (made.airflow.source_of("/opt/airflow/plugins"), made.airflow.env["STAGE"]) == ("plugins", "live")
    assert ("libaio" in made.notes, "constraints" in made.notes) == (True, True)


def test_a_project_of_composer(init: Init) -> None:
    dag = DAG + "from airflow.providers.google.cloud.operators import bigquery\n"
    upload = {"upload.sh": 'gsutil -m cp -r schemas/* gs://"${bucket}"/dags/schemas/', "schemas/a.json": "[]"}
    made = init({"infra/main.tf": TERRAFORM, "workflows/sales/orders.py": dag, **upload})
    assert (made.airflow.dags, made.airflow.dag_sources) == ("/home/airflow/gcs/dags", ("workflows", "schemas"))
    assert made.requirements == ["apache-airflow==2.10.5", "tiny==1.0", "apache-airflow-providers-google==19.0.0"]
    expected = {"AIRFLOW__CORE__DEFAULT_TASK_RETRIES": "2", "STAGE": "live"}
    assert made.airflow.env == {**expected, "PYTHONPATH": "/home/airflow/gcs"}
    assert "no value was found" in made.notes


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
    assert made.airflow.env == {"PYTHONPATH": "/opt/airflow:/opt/airflow/src"}
    if locked == "3.3.2":
        assert (made.airflow.requirements, "pyproject.toml" in made.sent) == ("uv.lock", True)
    else:
        assert (made.requirements, "own of pyproject.toml" in made.notes) == (
            ["apache-airflow==3.3.2", "tiny==1.0"],
            True,
        )


@pytest.mark.parametrize(
    ("airflow", "committed", "kind", "tiny"),
    [("2.10.5", 2014, "dated", "1.5"), ("2.9.3", 2012, "dated", "1.0"), ("2.10.5", 2014, "plain", "2.0")],
)
def test_packages_are_those_of_the_last_commit(init: Init, airflow: str, committed: int, kind: str, tiny: str) -> None:
    made = init(
        {"requirements.txt": f"apache-airflow=={airflow}\ntiny", "dags/a.py": DAG}, kind=kind, committed=committed
    )
    assert (made.requirements[1], "no release dates" in made.notes) == (f"tiny=={tiny}", kind == "plain")


@pytest.mark.parametrize("kind", ["dated", pytest.param("plain", marks=pytest.mark.system)])
def test_the_constraints_of_its_airflow_decide_what_a_project_has_not_pinned(
    init: Init, index: str, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setenv(SETTING, f"{index}/mirror/")
    made = init({"requirements.txt": "apache-airflow==2.9.3\ntiny\npyarrow>20", "dags/a.py": DAG}, kind=kind)
    assert made.requirements == ["apache-airflow==2.11.2", "tiny==1.0", "pyarrow==27.0"]


@pytest.mark.parametrize("mirror", ["INDEX/missing", "INDEX/portal", UNUSED_URL, "no URL"])
def test_constraints_that_cannot_be_read_get_a_note_with_their_url(
    tmp_path: Path, index: str, monkeypatch: pytest.MonkeyPatch, mirror: str
) -> None:
    monkeypatch.setenv(SETTING, base := mirror.replace("INDEX", index))
    setup = Setup(Repository(tmp_path), "dags")
    assert published_constraints(setup, "2.9.3", PYTHON) == {}
    assert f"{base}/constraints-2.9.3/constraints-{PYTHON}.txt" in setup.repository.notes[-1]


def test_a_saved_file_of_constraints_replaces_the_download(init: Init) -> None:
    saved = {f"constraints-{PYTHON}.txt": "apache-airflow-providers-sqlite==3.8.1\ntiny==1.5"}
    made = init({"requirements.txt": "apache-airflow==2.10.5\ntiny", "dags/a.py": DAG, **saved})
    assert (made.requirements, SETTING in made.notes) == (["apache-airflow==2.10.5", "tiny==1.5"], False)


def test_the_output_of_pip_freeze_decides_all_packages(init: Init) -> None:
    frozen = "apache-airflow==2.10.3+composer\ntiny==1.5\npandas==3.0.0\npython-ldap==3.4\nown @ file:///build/own\n"
    made = init({"requirements.txt": "tiny==1.0\npytest", "had.txt": frozen, "dags/a.py": DAG}, "--freeze", "had.txt")
    assert made.requirements == ["apache-airflow==2.10.3", "tiny==1.5", "pandas==3.0.0"]
    assert ("had.txt:5" in made.notes, "python-ldap" in made.notes) == (True, True)


def test_the_last_line_of_an_unread_install_has_a_command_that_starts_again(init: Init, tmp_path: Path) -> None:
    files = {"Dockerfile": "FROM apache/airflow:2.10.5\nRUN pip install $(cat list)", "dags/a.py": DAG}
    last = init(files).notes.splitlines()[-1]
    assert last.startswith("warning:")
    assert "Dockerfile:2" in last
    removal, again = last.rpartition(": ")[2].split(" && ")
    subprocess.run(removal.split(), cwd=tmp_path / "shop", check=True)
    made = init({"freeze.txt": "apache-airflow==2.10.5\ntiny==1.5"}, *again.split()[2:])
    assert made.requirements == ["apache-airflow==2.10.5", "tiny==1.5"]
    assert "warning:" not in made.notes


def test_a_second_requirements_file_gives_only_what_the_code_imports(init: Init) -> None:
    files = {"requirements.txt": "apache-airflow==2.10.5", "requirements-ci.txt": "tiny==1.0\npytest"}
    made = init({**files, "dags/a.py": "import os, tiny\n'import pandas'", "tests/test_a.py": "import pytest"})
    assert made.requirements == ["apache-airflow==2.10.5", "tiny==1.0"]


def test_without_an_image_all_files_are_sent_that_are_neither_ignored_nor_private(init: Init) -> None:
    public = {"dags/a.py": "Variable.get('bank')", "sql/a.sql": "", "rates.json": "{}"}
    private = {
        **dict.fromkeys(
            (".env", "dags/.env.prod", "airflow_variables_prod.json", "sql/a.log", "out/a", "sql/b"), "A_KEY=pw-of"
        ),
        "dags/prod.json": '{"bank": "pw-of-bank"}',
        "sql/all.yaml": "db: {conn_type: a, password: pw-of-db}",
    }
    ignoring = {".gitignore": "*.log\nout/", ".primeignore": "sql/b"}
    assert init({**public, **private, **ignoring, "requirements.txt": "apache-airflow==3.3.2"}).sent == public.keys()


def test_an_unreadable_compose_file_of_airflow_creates_nothing(tmp_path: Path) -> None:
    write(tmp_path, {"compose.yaml": b"services:\n\tairflow: {}", "dags/a.py": b""})
    done = prime("init", folder=tmp_path)
    assert (done.code, "compose.yaml:2" in done.err, len(list(tmp_path.iterdir()))) == (2, True, 2)


def test_broken_files_and_unknown_packages_still_give_a_project(init: Init) -> None:
    broken = {
        "compose.yaml": "a: [",
        "pyproject.toml": "[",
        "airflow_settings.yaml": "airflow: 1",
        "Dockerfile": "FROM",
    }
    made = init({**broken, "requirements.txt": "nowhere\n", "dags/orders.py": "from airflow.sdk import dag\n"})
    assert made.requirements == ["apache-airflow==3.3.2", "nowhere"]
    assert ("no Airflow version was found" in made.notes, "resolution failed" in made.notes) == (True, True)


def test_a_folder_with_only_airflow_cfg_is_not_listed_and_an_old_image_decides_the_python(init: Init) -> None:
    files = {"compose.yaml": COMPOSE.replace("2.9.3", "2.8.1"), "pipelines/orders.py": DAG, ".python-version": "3.12"}
    made = init({**files, "config/airflow.cfg": "[core]\n"})
    assert (made.sent, "Python 3.8" in made.notes) == ({"pipelines/orders.py"}, True)


def test_a_pin_that_does_not_fit_gives_way_to_a_version_that_behaves_like_the_image(init: Init) -> None:
    files = {"Dockerfile": f"FROM apache/airflow:3.1.5-python{PYTHON}", "requirements.txt": "sqlalchemy==2.0.45"}
    assert init({**files, "dags/orders.py": DAG}).requirements == ["apache-airflow==3.3.2", "sqlalchemy==2.0.59"]


def test_the_local_runner_of_mwaa_with_dbt(init: Init) -> None:
    volumes = "['${PWD}/dags:/usr/local/airflow/dags', '${PWD}/data:/data/']"
    compose = f"services: {{runner: {{image: 'amazon/mwaa-local:2_10', volumes: {volumes}}}}}"
    files = {"docker/docker-compose-local.yml": compose, "requirements/requirements.txt": "dbt-core"}
    made = init({**files, "dags/orders.py": DAG, "data/a.csv": "1"})
    assert made.airflow.keep == ("data",)
    assert made.requirements == ["apache-airflow==2.10.5", "dbt-core==1.10.0"]


def test_a_python_that_only_a_cached_environment_has_is_not_available(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(tmp_path / "cache"))
    (tmp_path / "in").mkdir()
    (python := tmp_path / "python").symlink_to(Path(sys.executable).resolve())
    children.installed(tmp_path, {"PYTHON": str(python)})
    assert children.has_python(str(python))
    python.unlink()
    assert not children.has_python(str(python))


def test_of_several_locked_versions_tasks_get_those_for_their_python(init: Init) -> None:
    entry = '[[package]]\nname = "{}"\nversion = "{}"\nmarkers = "python_version {} \'{}\'"\n'
    lock = ""
    for name, own, other in (("apache-airflow", "2.11.2", "3.3.2"), ("tiny", "1.0", "2.0")):
        lock += entry.format(name, own, "==", PYTHON) + entry.format(name, other, "!=", PYTHON)
    project = '[project]\ndependencies = ["apache-airflow", "tiny"]'
    made = init({"dags/a.py": DAG, "pyproject.toml": project, "poetry.lock": lock})
    assert {"apache-airflow==2.11.2", "tiny==1.0"} <= set(made.requirements)
    assert "3.3.2" not in made.notes


def test_a_password_in_code_is_named_and_stops_the_import(init: Init, tmp_path: Path) -> None:
    made = init({"dags/a.py": DAG + "URL = 'mysql://etl:sesame@db'"})
    done = prime("job", "validate", folder=tmp_path / "shop")
    assert (done.code, "dags/a.py:4" in made.notes, "dags/a.py:4" in done.out + done.err) == (1, True, True)


def test_a_capture_beats_each_guess_and_is_never_sent(init: Init) -> None:
    capture = captured(
        python=PYTHON,
        home="/usr/local/airflow",
        dags_folder="/usr/local/airflow/dags",
        packages=["apache-airflow==2.10.3+composer", "tiny==1.0"],
        environment={"REGION": "asia", "API_TOKEN": "pw-of-api", "GOOGLE_KEY": "/var/secrets/key.json"},
        files={"/var/secrets/key.json": "GOOGLE_KEY"},
        left_out=["AIRFLOW_VAR_PGPASSWORD", "AIRFLOW_CONN_AIRFLOW_DB"],
        sqlite_folder="/usr/local/airflow/models",
        variables={"bucket": "pw-of-bucket"},
        pools={"default_pool": 128, "erp": 2},
        unread={"dags": "reading it raised OperationalError"},
    )
    files = {"compose.yaml": COMPOSE, "pipelines/orders.py": DAG, "pipelines/saved.txt": capture, "rates/eur.csv": "1"}
    files["pipelines/orders.py"] += "TEMPLATE = '{{ var.value.pgpassword }}'"
    made = init(files, "--capture", "pipelines/saved.txt")
    assert re.findall(r"next: .*`prime secret set (\w+)", made.notes) == ["KEY_JSON", "AIRFLOW_VAR_PGPASSWORD"]
    assert made.requirements == ["apache-airflow==2.10.3", "tiny==1.0"]
    assert (made.project.config, made.project.variables) == ({"scheduler": "external", "pool.erp": "2"}, {})
    assert made.airflow.env == {
        "AIRFLOW__CORE__EXECUTOR": "LocalExecutor",
        "REGION": "asia",
        "API_TOKEN": "{{ .secret.API_TOKEN }}",
        "GOOGLE_KEY": "/var/secrets/key.json",
    }
    assert (made.airflow.source_of("/usr/local/airflow/rates/eur.csv"), made.airflow.shared_home) == (
        "rates/eur.csv",
        True,
    )
    assert made.airflow.keep == ("data", "src")
    assert made.airflow.secret_files == {"/var/secrets/key.json": "KEY_JSON"}
    for part in ("inside the repository", "other users can read it", "is missing dags", "AIRFLOW_CONN_SHOP"):
        assert part in made.notes


def test_captured_settings_reach_tasks_and_the_omitted_ones_are_named(init: Init) -> None:
    passed = {
        "core.allowed_deserialization_classes_regexp": "shop.*",
        "core.dagbag_import_timeout": "600",
        "kubernetes_executor.namespace": "data",
        "webserver.base_url": "https://airflow.example.com",
        "shop.catalog": "main",
    }
    omitted = ["api.auth_backends", "core.remote_logging", "core.load_examples", "logging.logging_level"]
    omitted += ["metrics.statsd_on", "openlineage.transport", "datahub.enabled", "my-section.key"]
    settings = passed | dict.fromkeys(omitted, "x") | {"imap.password": "pw-of-mail"}
    environment = {"AIRFLOW__DATAHUB__ENABLED": "x", "AIRFLOW__IMAP__PASSWORD_CMD": "cat /run/mail"}
    capture = captured(python=PYTHON, settings=settings, environment=environment)
    made = init({"dags/a.py": DAG, "../a": capture}, "--capture", "../a")
    expected = {f"AIRFLOW__{name.replace('.', '__').upper()}": value for name, value in passed.items()}
    expected["AIRFLOW__IMAP__PASSWORD"] = "{{ .secret.AIRFLOW__IMAP__PASSWORD }}"
    assert {name: value for name, value in made.airflow.env.items() if name.startswith("AIRFLOW__")} == expected
    assert ", ".join(sorted(omitted)) in made.notes


@pytest.mark.parametrize("folder", ["/opt/airflow/dags/repo", "/opt/airflow/dags/repo/etl"])
def test_the_files_of_git_sync_are_where_the_capture_has_them(init: Init, folder: str) -> None:
    dags = {"orders": {"file": "/opt/airflow/dags/repo/etl/orders.py", "paused": False}}
    files = {"etl/orders.py": DAG, "sql/a.sql": "", "dags/example.py": DAG, "compose.yaml": COMPOSE}
    made = init({**files, "../a": captured(python=PYTHON, dags_folder=folder, dags=dags)}, "--capture", "../a")
    sources = [made.airflow.source_of(f"/opt/airflow/dags/repo/{file}") for file in ("etl/orders.py", "sql/a.sql")]
    assert (made.airflow.dags, sources) == (folder, ["etl/orders.py", "sql/a.sql"])


def test_private_files_of_volumes_become_secret_files_and_their_paths_stay_plain(init: Init) -> None:
    volumes = ["./dags:/opt/airflow/dags", "./gcp.json:/opt/airflow/gcp.json", "./keys:/keys:ro", "./.env:/app/.env"]
    volumes += ["./airflow.cfg:/opt/airflow/airflow.cfg", "./variables.json:/opt/airflow/variables.json"]
    volumes += ["./start.sh:/entrypoint.sh"]
    environment = {"CREDENTIALS": "/opt/airflow/gcp.json", "REGION": "$REGION", "DB_PASSWORD": "$DB_PASSWORD"}
    service = {"image": "apache/airflow:2.10.5", "volumes": volumes, "environment": environment}
    private = dict.fromkeys(("keys/id", "keys/old.p12", "airflow.cfg", "variables.json", "dags/.env.test"), "pw-of")
    private["start.sh"] = "psql postgresql://etl:pw-of@db"
    made = init({"compose.yaml": json.dumps({"services": {"scheduler": service}}), "dags/a.py": DAG, **private})
    assert made.airflow.secret_files == {
        "/opt/airflow/gcp.json": "GCP_JSON",
        "/keys/id": "ID",
        "/keys/old.p12": "base64:OLD_P12",
        "/app/.env": "ENV",
    }
    assert made.airflow.env == {"CREDENTIALS": "/opt/airflow/gcp.json", "DB_PASSWORD": "{{ .secret.DB_PASSWORD }}"}
    for part in ("`prime secret set ID < keys/id`", "`base64 < keys/old.p12 | prime secret set OLD_P12`", ": REGION"):
        assert part in made.notes


def test_a_file_with_a_password_is_left_out_unless_the_code_names_it(init: Init) -> None:
    files = dict.fromkeys(("start.sh", "load.sh", "sql/grant.sql"), "psql postgresql://etl:sesame@db")
    dockerfile = "FROM apache/airflow:2.10.5\nCOPY . ./\nRUN pip install apache-airflow==2.11.2"
    made = init({**files, "Dockerfile": dockerfile, "dags/a.py": DAG + "NAMES = 'bash load.sh', 'sql'"})
    assert {"start.sh", "load.sh", "sql"} & {*made.airflow.mounts.values()} == {"load.sh", "sql"}
    assert made.requirements[0] == "apache-airflow==2.11.2"  # and not the tag of the image


def test_the_signed_url_of_a_captured_package_loses_its_query(tmp_path: Path) -> None:
    dags = tmp_path / "shop/dags"
    dags.mkdir(parents=True)
    (dags / "orders.py").write_text("from airflow import DAG\n\ndag = DAG('orders')\n")
    url = "https://files.example.com/shop-1.0-py3-none-any.whl"
    packages = ["apache-airflow==2.10.5", f"shop @ {url}?sv=1&sig=hush"]
    (tmp_path / "a").write_text(captured(python=PYTHON, packages=packages))
    prime("init", "--capture", "../a", folder=dags.parent)
    written = (dags.parent / "requirements-prime.txt").read_text()
    assert (url in written, "hush" in written) == (True, False)
