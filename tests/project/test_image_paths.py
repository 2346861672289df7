"""The files in which the paths of an Airflow image get a warning."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.image_paths import path_warnings
from agent.project.sent_files import Packer
from tests.project.trees import write


@pytest.mark.parametrize(("project_file", "warned"), [("optimus.yaml", ["dags/prime.yaml"]), ("prime.yaml", [])])
def test_a_prime_yaml_is_searched_unless_the_project_file_has_that_name(
    tmp_path: Path, project_file: str, warned: list[str]
) -> None:
    write(tmp_path, {"dags/prime.yaml": "rates: /opt/airflow/dags/rates.csv", "requirements.txt": ""})
    source = AirflowConfig(dags="dags", requirements="requirements.txt")
    warnings = path_warnings(Packer(tmp_path, project_file), source)
    assert [warning.file for warning in warnings] == warned
