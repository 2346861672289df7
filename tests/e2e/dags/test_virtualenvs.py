"""`@task.virtualenv` inherits Airflow's packages, as it does in Airflow's image."""

import pytest

from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject
from tests.e2e.dags.home_project import returned
from tests.framework.effort import effort

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]


@pytest.mark.parametrize("version", effort(short=[max(VERSIONS)], long=VERSIONS))
def test_only_system_site_packages_inherits_them_and_the_cache_stays_intact(start_agent, tmp_path, version):
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), version, ["inherited.py"])
    if version.startswith("2."):
        (project.root / "requirements.txt").write_text(f"apache-airflow=={version}\nvirtualenv\n")
    config = '{VIRTUALENV_NO_PERIODIC_UPDATE: "1", UV_COMPILE_BYTECODE: "0"}'
    (project.root / "dags/this.yaml").write_text(f"task: {{config: {config}}}\n")
    project.apply()
    run = project.start("inherited")
    assert project.result(run)[0] == "success", project.logs(run)
    values = [returned(project, run, name) for name in ("reads", "own_variables", "isolated", "afterwards")]
    assert values == ["production", "cron_descriptor", "isolated", [None, "0", True]]
