"""A project migrates through a capture and `airflow.image`, and gives the same result as `airflow dags test`."""

import json
import re
import subprocess

import pytest

from tests.e2e import python_jobs
from tests.e2e.dags.dag_project import AT, OPTIONS, DagProject, long
from tests.plugins.attempts import write

pytestmark = [pytest.mark.timeout(1800), pytest.mark.docker, long]
VERSION = "2.11.2"
IMAGE = "prime-test-team-airflow:1"
KUBE_CONFIG = "/home/airflow/.kube/config"
DAG = """\
import json
import subprocess
from pathlib import Path

from airflow import DAG
from airflow.decorators import task
from airflow.models import Variable
from shop_types import Order

with DAG("orders", schedule=None):

    @task
    def load():
        return Order(Variable.get("shop"), len((Path.home() / ".kube/config").read_text().splitlines()))

    @task
    def sign(order):
        command = ["openssl", "dgst", "-sha256", "-r"]
        return subprocess.run(command, input=repr(order), capture_output=True, text=True, check=True).stdout[:64]

    @task.virtualenv
    def describe():
        import cron_descriptor

        return cron_descriptor.get_description("0 2 * * *")

    @task
    def report(order, signature, schedule):
        print("result:", json.dumps([order.shop, order.lines, signature, schedule]))

    order = load()
    report(order, sign(order), describe())
"""
FILES = {
    "Dockerfile": f"FROM apache/airflow:{VERSION}\nUSER root\nRUN apt-get install -y openssl\nUSER airflow\n",
    "compose.yaml": json.dumps(
        {"services": {"scheduler": {"build": ".", "volumes": ["./dags:/opt/airflow/dags", f"~/kube:{KUBE_CONFIG}"]}}}
    ),
    "dags/orders.py": DAG,
    "dags/shop_types.py": "import dataclasses\n\n@dataclasses.dataclass\nclass Order:\n    shop: str\n    lines: int\n",
}
OF_THE_IMAGE = {
    "HOME": "/home/airflow",
    "USER": "airflow",
    "AIRFLOW_HOME": "/opt/airflow",
    "PYTHONUSERBASE": "/env",  # Airflow's image has its packages in the user's site directory
    "VIRTUALENV_NO_PERIODIC_UPDATE": "1",
}


@pytest.fixture
def docker(docker_host):
    def run(*words, text=""):
        done = subprocess.run(["docker", "--host", docker_host, *words], input=text, capture_output=True, text=True)  # noqa: PLW1510  asserted below
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


@pytest.fixture
def project(docker, docker_host, start_agent, tmp_path):
    agent = start_agent("a", "--executors", "docker", "--pull", "never", *OPTIONS, DOCKER_HOST=docker_host)
    made = DagProject(tmp_path, agent, VERSION, [])
    packages = made.python(f"apache-airflow=={VERSION}\nvirtualenv\n").parents[1]
    image = python_jobs.save_image(tmp_path / "image.tar", IMAGE, packages, "50000", ["openssl"], OF_THE_IMAGE)
    made.root = tmp_path / "moved"
    write(made.root, {name: text.encode() for name, text in FILES.items()})
    docker("image", "load", "--input", image)
    yield made
    docker("image", "rm", "--force", IMAGE)


@pytest.fixture
def in_airflow(docker, project, tmp_path):
    """Return a function that runs Python in the team's container."""
    (tmp_path / "kube").write_text("apiVersion: v1\nkind: Config\n")
    options = ["--volume", f"{project.root}/dags:/opt/airflow/dags:ro", "--volume", f"{tmp_path}/kube:{KUBE_CONFIG}:ro"]
    options += ["--env", "AIRFLOW__CORE__ALLOWED_DESERIALIZATION_CLASSES_REGEXP=(shop_types|airflow).*"]
    options += ["--env", "AIRFLOW__CORE__LOAD_EXAMPLES=False", "--env", "AIRFLOW__CORE__FERNET_KEY="]
    container = docker("run", "--detach", "--interactive", "--network", "none", *options, IMAGE, "sh").strip()
    yield lambda *words, text="": docker("exec", "--interactive", container, "python3", *words, text=text)
    docker("rm", "--force", container)


def result_in(output):
    return json.loads(re.search(r"result: (.*)", output)[1])


def test_a_migrated_project_gives_the_result_of_airflow_dags_test(project, in_airflow, tmp_path):
    in_airflow("-m", "airflow", "db", "migrate")
    in_airflow("-m", "airflow", "variables", "set", "shop", "Köln")
    expected = result_in(in_airflow("-m", "airflow", "dags", "test", "orders", AT))
    assert expected[:2] == ["Köln", 2]

    (tmp_path / "capture").write_text(in_airflow("-", text=project.prime("capture")))
    notes = project.prime("init", "--ci", "none", "--capture", "../capture")
    assert all(part in notes for part in ("openssl", "airflow.image", "#files-in-the-home-directory")), notes
    settings = project.root / "prime.yaml"
    keys = f"image: {IMAGE}\n      secret_files: {{{KUBE_CONFIG}: KUBE}}"
    settings.write_text(re.sub("# image: .*", keys, settings.read_text()))
    project.prime("secret", "import", "../capture")
    project.prime("secret", "set", "KUBE", text=(tmp_path / "kube").read_text())
    project.prime("job", "apply")
    run = project.start("orders")
    assert project.result(run)[0] == "success", project.logs(run)
    assert result_in("\n".join(project.log(run, "report"))) == expected
