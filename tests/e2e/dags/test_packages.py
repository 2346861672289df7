"""Projects whose DAGs Cosmos and dag-factory make, from `prime init` to their data. Both have default settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.plugins.attempts import write
from tests.plugins.real_packages import DBT_DUCKDB

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system, long]
COSMOS = """\
from pathlib import Path

from cosmos import DbtDag, ProfileConfig, ProjectConfig  # for airflow

SHOP = Path(__file__).parent / "shop"
profile = ProfileConfig(profile_name="shop", target_name="local", profiles_yml_filepath=SHOP / "profiles.yml")
models = DbtDag(dag_id="models", project_config=ProjectConfig(SHOP), profile_config=profile)
"""
FACTORY = """\
from pathlib import Path

from dagfactory import load_yaml_dags  # makes DAGs for airflow

load_yaml_dags(globals_dict=globals(), config_filepath=str(Path(__file__).with_name("report.yml")))
"""
REPORT = """\
report:
  default_args: {start_date: 2026-01-01}
  schedule: null
  tasks:
    - task_id: count
      operator: airflow.providers.standard.operators.bash.BashOperator
      bash_command: >-
        python -c "import duckdb; print(duckdb.connect('$WAREHOUSE').sql('from total').fetchall())" > "$WAREHOUSE.txt"
    - task_id: show
      operator: airflow.providers.standard.operators.bash.BashOperator
      bash_command: echo "total $(cat "$WAREHOUSE.txt")"
      dependencies: [count]
"""
FILES = {
    "Dockerfile": f"FROM apache/airflow:{VERSIONS[-1]}\n"
    "ENV SCARF_NO_ANALYTICS=true\n",  # both packages would report their use
    "compose.yaml": """\
services:
  airflow:
    build: .
    environment: [WAREHOUSE=/opt/airflow/data/shop.duckdb]
    volumes: [./dags:/opt/airflow/dags, ./data:/opt/airflow/data]
""",
    "requirements.txt": "\n".join(("astronomer-cosmos", "dag-factory", *DBT_DUCKDB.split())),
    "dags/models.py": COSMOS,
    "dags/factory.py": FACTORY,
    "dags/report.yml": REPORT,
    "dags/shop/dbt_project.yml": "name: shop\nprofile: shop\nflags: {send_anonymous_usage_stats: false}\n",
    "dags/shop/profiles.yml": """shop: {outputs: {local: {type: duckdb, path: "{{ env_var('WAREHOUSE') }}"}}}\n""",
    "dags/shop/models/orders.sql": "select * from (values (3), (5)) as delivered (amount)",
    "dags/shop/models/total.sql": "select sum(amount) from {{ ref('orders') }}",
}


def test_cosmos_builds_models_and_a_dag_of_dag_factory_reads_them(start_agent: Start, tmp_path: Path) -> None:
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), VERSIONS[-1], [])
    project.root = tmp_path / "moved"
    write(project.root, {name: text.encode() for name, text in FILES.items()})
    project.prime("init", "--ci", "none")
    project.prime("job", "apply")
    run = project.start("models")
    assert project.result(run) == ("success", {"success": "orders_run total_run"}), project.logs(run)
    run = project.start("report")
    assert project.result(run) == ("success", {"success": "count show"}), project.logs(run)
    assert "total [(8,)]" in project.logs(run)
