"""The advisory for DAGs that read `dag_run.run_type`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.dag_folders import DagFolder, read_dags
from agent.project.airflow.imports import DagImport, Imported
from agent.project.airflow.run_types import first_read
from agent.project.sent_files import Packer


@pytest.mark.parametrize(
    "code",
    [
        "dag_run.run_type != 'backfill'",
        "context['dag_run'].run_type",
        "kwargs.get('dag_run').run_type",
        "get_current_context()['ti'].get_dagrun().run_type",
        "context['dag_run']['run_type']",
        "getattr(dag_run, 'run_type', None)",
        "run = context['dag_run']; run.run_type",
        "def send(run: DagRun | None): return run.run_type",
        "other.run_type == DagRunType.MANUAL",
        "session.query(DagRun).filter(DagRun.run_type == 'scheduled')",
        "Bash('load {{ dag_run.run_type }}')",
        """Bash('{% if dag_run["run_type"] != "backfill" %}mail{% endif %}')""",
        "Bash(f'{program} {{{{ dag_run.run_type }}}}')",
    ],
)
def test_a_read_of_the_field_is_found(code: str) -> None:
    assert first_read(f"import airflow\n{code}") == 2


@pytest.mark.parametrize(
    "code",
    [
        "# dag_run.run_type",
        '"""Unlike {{ dag_run.run_type }}."""',
        "print('dag_run.run_type')",
        "run_type = dag_run.conf['run_type']",
        "dag_run.conf.get('run_type')",
        "options.run_type; self.run_type",
        "conf = dag_run.conf; conf.run_type",
        "DAG(allowed_run_types=[DagRunType.MANUAL])",
        "Bash('{{ params.run_type }} {{ dag_run.conf.run_type }} {# {{ dag_run.run_type }} #}')",
        "dag_run.run_type is not valid Python",
    ],
)
def test_other_uses_of_the_name_are_ignored(code: str) -> None:
    assert first_read(code) is None


def imported(root: Path, code: str, *, in_template: bool = False, is_exact: bool | None = None) -> DagFolder:
    """Return the result for a file with two DAGs."""
    (root / "dags").mkdir()
    (root / "dags/a.py").write_text(code)
    (root / "r.txt").write_text("apache-airflow==3.4.1")
    order = DagImport(
        Packer(root), "pay", AirflowConfig(dags="dags", requirements="r.txt", exact_context=is_exact), {}, ()
    )
    tasks = {"send": {"step": "send", "reads_run_type": in_template}}
    dags = [
        {"dag_id": name, "job": name, "file": "a.py", "tasks": tasks, "sources": {"dags/a.py": ""}}
        for name in ("sales", "stock")
    ]
    facts = order.facts_in(json.dumps({"version": "3.4.1", "supported": ["3.4"], "dags": dags}).encode())
    return read_dags(order, lambda _file: (), lambda _order: Imported(facts), {})


@pytest.mark.parametrize(("is_exact", "lines"), [(None, [2]), (False, []), (True, [])])
def test_a_file_gets_one_advisory_until_the_project_decides(
    tmp_path: Path, is_exact: bool | None, lines: list[int]
) -> None:
    found = imported(
        tmp_path, "\nmail = '{{ dag_run.run_type }}'\ndag_run.run_type", in_template=True, is_exact=is_exact
    )
    assert [(one.file, one.line, one.advisory) for one in found.problems] == [("dags/a.py", at, True) for at in lines]


def test_a_template_file_gets_an_advisory_for_its_dag(tmp_path: Path) -> None:
    found = imported(tmp_path, "script = 'mail.sh'", in_template=True)
    assert [(one.key, one.advisory) for one in found.problems] == [("sales", True), ("stock", True)]


def test_without_the_key_the_jobs_do_not_change(tmp_path: Path) -> None:
    (job, _parents), _other = imported(tmp_path, "", is_exact=False).jobs
    assert "requires_prime" not in job.text
    assert not any(b"exact_context" in data or b'"release"' in data for data in job.assets.values())
