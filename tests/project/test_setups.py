"""The readers of Dockerfiles, compose files and requirements, and the mounts that follow from them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.project.airflow.setups import compose_secrets, read_setup
from agent.project.airflow.setups.declared import read_declared
from agent.project.airflow.setups.layout import Layout
from agent.project.airflow.setups.repository import Repository
from agent.project.airflow.setups.sent import Sent
from agent.project.airflow.setups.setup import Setup
from tests.plugins.attempts import write

FROM = "FROM apache/airflow:2.10.5\n"
INDEX = "https://index.invalid/simple"


def read(root: Path, files: dict[str, str]) -> Setup:
    """Read files as an editor of Windows saves them."""
    write(root, {name: text.replace("\n", "\r\n").encode("utf-8-sig") for name, text in files.items()})
    return read_setup(Repository(root), "dags")


def service(**keys: object) -> dict[str, str]:
    return {"compose.yaml": json.dumps({"services": {"scheduler": {"image": "apache/airflow:2.10.5", **keys}}})}


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        (f"RUN pip install --index-url={INDEX} a", [f"--index-url {INDEX}", "a"]),
        (f"RUN pip install a --extra-index-url={INDEX}", [f"--extra-index-url {INDEX}", "a"]),
        (f"ARG PIP_INDEX_URL={INDEX}\nRUN pip install a", [f"--index-url {INDEX}", "a"]),
        (f"RUN pip config set global.index-url {INDEX};pip install a", [f"--index-url {INDEX}", "a"]),
        ("RUN pip install --progress-bar off --upgrade-strategy eager --use-deprecated legacy-resolver a", ["a"]),
        ("RUN pip --no-cache-dir install -qU pip a 2>&1 >log # b's", ["a"]),
        ("RUN <<EOF\nset -e\npython3 -m pip install \\\n a\nEOF\nRUN pip install b", ["a", "b"]),
        ('RUN ["uv", "pip", "install", "a>=1"]', ["a>=1"]),
        ('ARG MORE="a b"\nRUN --mount=type=cache,target=/c pip install \\\n# why\n $MORE', ["a", "b"]),
        ('RUN pip install "apache-airflow==${AIRFLOW_VERSION}"', ["apache-airflow==2.10.5"]),
        ("RUN pip install a[x]==1\nRUN bash -c 'pip install --no-deps a==2'", ["a[x]", "a==2"]),
        ("RUN python -m venv v && . v/bin/activate && pip install dbt && deactivate && pip install a", ["a"]),
        (f"RUN pip install a\n{FROM}RUN pip install b", ["b"]),
    ],
)
def test_the_forms_of_pip_install(tmp_path: Path, text: str, lines: list[str]) -> None:
    declared = read_declared(setup := read(tmp_path, {"Dockerfile": FROM + text}))
    assert ([*declared.options, *declared.requirements], setup.repository.notes) == (lines, [])


@pytest.mark.parametrize("words", ["--novel off a", "-i $INDEX -r requirements.txt", "$(cat list) a", "a=1", "a -i"])
def test_a_command_that_is_not_understood_gives_its_line_and_no_package(tmp_path: Path, words: str) -> None:
    setup = read(tmp_path, {"Dockerfile": f"{FROM}\nRUN pip install {words}", "requirements.txt": "a"})
    assert (read_declared(setup).requirements, setup.repository.notes[0][:13]) == ([], "Dockerfile:3:")
    assert setup.unread == ["Dockerfile:3"]


def test_poetry_gives_its_packages_versions_and_index(tmp_path: Path) -> None:
    project = f"""[tool.poetry]
source = [{{name = "own", url = "{INDEX}"}}]
dependencies = {{python = "^3.11", a = {{version = "^1", extras = ["x"]}}, b = "^0.3.1", c = {{git = "x"}}}}"""
    found = read_declared(
        read(tmp_path, {"pyproject.toml": project, "poetry.lock": '[[package]]\nname="A"\nversion="1.2"'})
    )
    assert (found.requirements, found.locked) == (["a[x]", "b>=0.3.1,==0.3.*"], {"a": "1.2"})
    assert (found.options, found.sourced) == ([f"--extra-index-url {INDEX}"], ["c of pyproject.toml"])


def test_values_have_the_text_that_docker_compose_config_prints(tmp_path: Path) -> None:
    printed = {"True": "true", "010": "8", "1.10": "1.1", "1e3": "1000", "089": "89", "12345678.5": "1.23456785e+07"}
    printed |= {"${EMPTY:-${U:-x}}": "x", "${EMPTY-d}": "", "${P:+y}": "y", "a$$b": "a$b", "$Q$R$S": "a bx${P}a$P"}
    printed |= {"yes": "yes", "NO": "NO", "18:30": "18:30", "'1.10'": "1.10"}
    lines = "".join(f"   V{number}: {text}\n" for number, text in enumerate(printed))
    env = "EMPTY=\nP=a b # c\nQ=${P}x\nR='${P}'\nS=\"a\\$P\"\n"
    setup = read(tmp_path, {"compose.yml": f"services:\n a:\n  image: airflow\n  environment:\n{lines}", ".env": env})
    assert [value.full for value in setup.env.values()] == list(printed.values())


def test_the_secrets_of_a_compose_file_have_the_values_of_its_variables(tmp_path: Path) -> None:
    environment = ["AIRFLOW_CONN_DB=db://a:${PASSWORD}@db", "STAGE=live", "TOKEN", "AIRFLOW__CORE__FERNET_KEY=a"]
    read(tmp_path, {**service(environment=environment), ".env": "PASSWORD=sesame"})
    secrets, errors, (note,) = compose_secrets(tmp_path, "compose.yaml")
    assert (secrets, errors, "TOKEN" in note) == ({"AIRFLOW_CONN_DB": "db://a:sesame@db"}, [], True)


@pytest.mark.parametrize(
    ("copies", "volumes", "mounts", "keep"),
    [
        (
            "",
            ["./dags:~/dags/x", "./lib:~/dags/y", "./a.json:~/b.json"],
            "~/b.json=a.json ~/dags/x=dags ~/dags/y=lib",
            "",
        ),
        ("COPY dags dags\nCOPY lib/ dags/\nCOPY *.json .", [], "~/a.json=a.json ~/dags=dags ~/dags/b.py=lib/b.py", ""),
        ("COPY lib dags/old\nCOPY a.json /", ["./dags:~/dags", "./lib:/etc/lib", "./logs:~/logs"], "~/dags=dags", ""),
        (
            "COPY dags dags",
            ["./new:/srv/out", "v:~/lib"],
            "~/dags=dags ~/lib=volumes/lib /srv/out=new",
            "volumes/lib new",
        ),
        ("", [".:~"], "~/Dockerfile=Dockerfile ~/a.json=a.json ~/dags=dags ~/lib=lib", "lib"),
        ("", ["./dags:~/dags", "./lib:~/lib", "./config:~/config"], "~/dags=dags ~/lib=lib", "lib"),
        (
            "",
            ["./dags:~/dags", "./lib:~/plugins", "./.out:~/o"],
            "~/dags=dags ~/plugins=lib ~/o=volumes/out",
            "volumes/out",
        ),
    ],
)
def test_mounts_follow_copies_and_volumes(
    tmp_path: Path, copies: str, volumes: list[str], mounts: str, keep: str
) -> None:
    files = {"dags/a.py": "open('/opt/airflow/data/a')", "lib/b.py": "", "a.json": "", "Dockerfile": FROM + copies}
    setup = read(tmp_path, files | service(build=".", volumes=[one.replace("~", "/opt/airflow") for one in volumes]))
    layout = Layout(setup, Sent(setup))
    assert layout.mounts == dict(pair.split("=") for pair in mounts.replace("~", "/opt/airflow").split())
    assert layout.keep == keep.split()


def test_the_entrypoint_gives_its_exports_and_other_settings_are_named(tmp_path: Path) -> None:
    files = {
        "Dockerfile": f'{FROM}ENTRYPOINT ["dumb-init", "--", "./start.sh"]\nCOPY . .',
        "start.sh": "set -a\n. .env-base\nset +a\nB=2\nif true; then export C=3; fi",
        ".env-base": 'A=1  # why\nPYTHONPATH="${PYTHONPATH}:."',
        "live.env": "AIRFLOW__CORE__DEFAULT_TIMEZONE=Europe/Paris",
        "compose.yaml": "services: {worker: {image: own/airflow}, proxy: {image: own/airflow-proxy, build: proxy}}",
        "proxy/Dockerfile": "FROM alpine",
    }
    setup = read(tmp_path, files)
    assert {name: value.full for name, value in setup.env.items()} == {"A": "1", "PYTHONPATH": ":."}
    conditional, unread = setup.repository.notes
    assert (" C," in conditional, "live.env" in unread) == (True, True)


@pytest.mark.parametrize(("wheel", "packages"), [("dist/*.whl", ["a"]), ("/w/my_shop-*.whl", ["a"]), ("b-*.whl", [])])
def test_the_wheel_of_the_project_gives_its_packages_and_code(tmp_path: Path, wheel: str, packages: list[str]) -> None:
    files = {"pyproject.toml": 'project = {name = "My-Shop", dependencies = ["a"]}', "src/my_shop/a.py": ""}
    files["Dockerfile"] = f"FROM python AS build\nRUN uv build\n{FROM}RUN pip install {wheel}"
    setup = read(tmp_path, files)
    assert read_declared(setup).requirements == packages
    assert bool(setup.unread) != bool(packages)
    assert setup.source_of(f"{setup.own_code}/my_shop") == ("src/my_shop" if packages else "")


@pytest.mark.parametrize(
    ("command", "packages"),
    [("uv sync", "a"), ("uv sync --extra=aws --group etl --frozen", "a b c d"), ("uv sync --all-extras", "a b")],
)
def test_extras_and_groups_count_if_the_image_installs_them(tmp_path: Path, command: str, packages: str) -> None:
    project = """project = {dependencies = ["a"], optional-dependencies = {aws = ["b"]}}
dependency-groups = {etl = ["c", {include-group = "base"}], base = ["d"], docs = ["e"]}"""
    setup = read(tmp_path, {"pyproject.toml": project, "Dockerfile": f"{FROM}RUN {command}"})
    assert read_declared(setup).requirements == packages.split()


@pytest.mark.parametrize(
    ("file", "entry"),
    [
        ("poetry.lock", """[[package]]\nname = "a"\nversion = "%s"\nmarkers = {main = "%s and extra == 'x'"}\n"""),
        ("uv.lock", """[[package]]\nname = "a"\nversion = "%s"\nresolution-markers = ["os_name == 'nt'", "%s"]\n"""),
        ("pylock.toml", """[[packages]]\nname = "a"\nversion = "%s"\nmarker = "%s"\n"""),
        ("constraints.txt", "a==%s; %s\n"),
    ],
)
def test_each_python_gets_its_locked_version(tmp_path: Path, file: str, entry: str) -> None:
    text = entry % (1, "python_full_version < '3.13'") + entry % (2, "python_version >= '3.13'")
    declared = read_declared(read(tmp_path, {file: text}))
    for python, version in (("3.11", "1"), ("3.13", "2")):
        declared.lock_for(python)
        assert declared.locked == {"a": version}


BASE = service(environment={"A": "base", "B": "base"}, volumes=["./dags:/opt/airflow/dags"])
LATER = "services: {scheduler: {environment: %s}}"


@pytest.mark.parametrize(
    ("files", "variables"),
    [
        ({"docker-compose.override.yml": LATER % "{A: live}"}, {"A": "live", "B": "base"}),
        ({"compose.override.yaml": LATER % "{A: !reset null}"}, {"B": "base"}),
        ({"compose.override.yaml": LATER % "!override {A: live}"}, {"A": "live"}),
        ({".env": "COMPOSE_FILE=compose.yaml:a/b.yml", "a/b.yml": LATER % "[A=live]"}, {"A": "live", "B": "base"}),
        (
            {
                "compose.yaml": "include: [compose.yaml, {path: a/b.yml}]",
                "a/b.yml": service(environment=["A=$X"], volumes=["../dags:/opt/airflow/dags"])["compose.yaml"],
                "a/.env": "X=live",
            },
            {"A": "live"},
        ),
    ],
)
def test_the_files_of_compose_are_merged_and_not_sent(
    tmp_path: Path, files: dict[str, str], variables: dict[str, str]
) -> None:
    setup = read(tmp_path, BASE | files)
    assert {name: value.full for name, value in setup.env.items()} == variables
    assert [volume.source for volume in setup.volumes] == ["dags"]
    assert (setup.repository.notes, Sent(setup).below(".")) == ([], [])


def test_each_other_compose_file_is_named_with_the_variable_that_chooses_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {"compose.a.yaml": service(environment=["A=a"])["compose.yaml"], "compose.b.yaml": LATER % "{A: b}"}
    notes = read(tmp_path, {**BASE, **files, "compose.db.yaml": "services: {db: {image: postgres}}"}).repository.notes
    for note, value in zip(notes, "ab", strict=True):
        monkeypatch.setenv(*note.split("`")[1].split()[0].split("="))
        assert read(tmp_path, {}).env["A"].full == value
    for wrong in ("missing.yaml", "compose.db.yaml"):
        monkeypatch.setenv("COMPOSE_FILE", wrong)
        setup = read(tmp_path, {})
        assert (setup.compose_file, wrong in setup.repository.notes[0]) == ("compose.yaml", True)


@pytest.mark.parametrize(
    ("files", "has_several"),
    [
        ({}, False),
        (service(command="celery worker", environment=["AIRFLOW__CORE__EXECUTOR=CeleryExecutor"]), False),
        (service(command="celery worker", deploy={"replicas": "${WORKERS:-2}"}), True),
        (service(environment=["AIRFLOW__CORE__EXECUTOR=KubernetesExecutor"]), True),
        ({"compose.yaml": "services: {worker-a: {image: airflow}, worker-b: {image: airflow}}"}, True),
        ({"deploy.sh": "gcloud composer environments"}, True),
    ],
)
def test_whether_a_project_had_several_workers(tmp_path: Path, files: dict[str, str], has_several: bool) -> None:
    assert read(tmp_path, files).has_several_workers == has_several


def test_a_file_is_private_by_its_target_or_by_a_login_in_any_url(tmp_path: Path) -> None:
    private = {"a/local.cfg": "", "a/own.ini": "", "a/db.ini": "mysql+x://me:#1@db", "a/queue.txt": "redis://:a@db"}
    public = {"a/b.ini": "mysql://me:${PASSWORD}@db ssh://git@host:22/a", "a/code.py": "'mysql://me:a@db'"}
    public["a/profiles.yml"] = "password: a"
    volumes = ["./a/local.cfg:/opt/airflow/airflow.cfg", "./a:/srv/a"]
    sent = Sent(
        read(tmp_path, private | public | service(volumes=volumes, environment=["AIRFLOW_CONFIG=/srv/a/own.ini"]))
    )
    assert sent.below("a") == list(public)
