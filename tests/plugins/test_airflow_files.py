"""The files of a DAG's task: those that last, those that would be lost, and paths of Airflow's image."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.plugins.programs.airflow import kept
from agent.plugins.programs.airflow.changes import ProjectCopy
from agent.plugins.programs.reporting import Failure
from agent.project.airflow.image_paths import path_warnings
from agent.project.sent_files import Packer
from agent.util.kept_names import folder_name, terms_of
from prime._contract import KEPT

Attempt = Callable[[int, Mapping[str, str]], Path]
DAG = {"keep": ["data"], "exit_codes": {"failed": 98}}


def write(root: Path, files: Mapping[str, str]) -> Path:
    root.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def read(root: Path) -> dict[str, str]:
    return {str(file.relative_to(root)): file.read_text() for file in root.resolve().rglob("*") if file.is_file()}


@pytest.fixture(params=["process", "container"])
def attempt(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Attempt:
    """Begin an attempt with the time and the files of an apply. Return where its `data` leads."""
    numbers, root = itertools.count(), write(tmp_path / "keep", {})
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PRIME_CACHE", "cache")
    if request.param == "container":
        monkeypatch.delenv("PRIME_CACHE")

    def begin(applied_ms: int, files: Mapping[str, str]) -> Path:
        folder = tmp_path / str(next(numbers))
        write(folder / "in", {f"data/{name}": text for name, text in files.items()})
        monkeypatch.setenv("JOB_DIR", str(folder))
        monkeypatch.setenv(KEPT, terms_of(str(root), "mark", applied_ms, is_new=False))
        return (kept.link_folders(write(folder / "home", {}), ["data"]) / "data").resolve()

    return begin


def test_an_apply_copies_only_what_it_has_changed_and_deletes_nothing_of_a_task(attempt: Attempt) -> None:
    names = ("same", "written", "deleted", "changed", "both", "removed", "removed but written")
    data = attempt(1, dict.fromkeys(names, "1"))
    write(data, dict.fromkeys(("written", "both", "removed but written", "added/file", "later"), "task"))
    (data / "deleted").unlink()
    second = {"same": "1", "written": "1", "deleted": "1", "changed": "2", "both": "2", "later": "2", "new/file": "2"}
    assert read(attempt(2, second)) == {
        "same": "1",
        **dict.fromkeys(("changed", "both", "later", "new/file"), "2"),
        **dict.fromkeys(("written", "removed but written", "added/file"), "task"),
    }
    assert read(data.parent / kept.REPLACED) == {"data/both": "task", "data/later": "task"}


def test_an_older_run_undoes_no_apply_and_a_revert_does(attempt: Attempt, capsys: pytest.CaptureFixture[str]) -> None:
    applies = [(1, "a"), (3, "b"), (1, "a"), (0, "local"), (4, "a")]
    assert [read(attempt(at, {"file": text}))["file"] for at, text in applies] == ["a", "b", "b", "b", "a"]
    assert capsys.readouterr().err.count("warning") == 2


def test_a_removed_folder_gets_the_applied_files_again_and_a_file_can_become_a_folder(attempt: Attempt) -> None:
    shutil.rmtree(attempt(1, {"a": "1", "b/c": "1"}))
    assert read(attempt(1, {"a": "1", "b/c": "1"})) == {"a": "1", "b/c": "1"}
    assert read(attempt(2, {"a/d": "2", "b": "2"})) == {"a/d": "2", "b": "2"}


def test_only_the_first_pod_accepts_a_volume_without_the_mark(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def check(volume: str, *, is_new: bool) -> None:
        monkeypatch.setenv(KEPT, terms_of(str(write(tmp_path / volume, {})), "mark", 1, is_new=is_new))
        kept.check_mark(DAG)

    check("first", is_new=True)
    check("first", is_new=False)
    with pytest.raises(Failure) as raised:
        check("empty", is_new=False)
    assert raised.value.code == 98


def test_each_project_namespace_and_user_has_a_folder_of_its_own() -> None:
    keys = [("p/n", ""), ("p/n", "u"), ("p/u", ""), (f"{'p' * 220}/{'n' * 220}", ""), (f"{'p' * 220}/{'n' * 219}", "")]
    names = {folder_name(*key) for key in keys}
    assert (len(names), max(map(len, names)) < 256) == (len(keys), True)


def test_changed_and_added_files_are_found_except_those_of_tools(tmp_path: Path) -> None:
    applied = ("same", "rewritten", "changed", "deleted", "dbt/dbt_project.yml", "dbt/target/manifest.json", "top")
    inputs, home = write(tmp_path / "in", dict.fromkeys(applied, "1")), write(tmp_path / "home", {})
    for link in (inputs / "data", inputs / "replaced"):
        link.symlink_to(write(tmp_path / "kept", {}))
    (home / "top").symlink_to(inputs / "top")
    copy = ProjectCopy([inputs, home], ["*.tmp", "./a/cache/"])
    for path in (inputs / "deleted", inputs / "replaced", home / "top"):
        path.unlink()
    of_tools = ("dbt/target/manifest.json", "dbt/logs/dbt.log", "a/__pycache__/a.pyc", "a/b.tmp", "a/cache/c", "data/d")
    write(inputs, dict.fromkeys((*of_tools, "changed", "target/report", "replaced/file"), "2") | {"rewritten": "1"})
    write(home, dict.fromkeys((".scratch.db", "logs/a.log", "out/rows.csv", "top"), "2"))
    assert copy.changes() == (
        ["changed", "deleted", "replaced", "top"],
        ["out/rows.csv", "replaced/file", "target/report"],
    )


@pytest.mark.parametrize(
    ("name", "line", "edit"),
    [
        ("a.py", 'Path("/opt/airflow/dags/steps")', 'replace /opt/airflow with os.environ["AIRFLOW_HOME"]'),
        ("a.py", '"sqlite:////usr/local/airflow/db/a.db"', "list db in airflow.files, or in airflow.keep"),
        ("a.sh", "cd /home/airflow/gcs/data", "replace /home/airflow/gcs with $AIRFLOW_HOME"),
        ("profiles.yml", "path: /usr/local/airflow/data/a.duckdb", "with {{ env_var('AIRFLOW_HOME') }}"),
        ("a.py", '"/usr/local/airflow/dbt_venv/bin/dbt"', "task's PATH"),
        ("a.py", "# /opt/airflow/dags", None),
        ("a.py", 'os.getenv("AIRFLOW_HOME", "/opt/airflow")', None),
        ("a.sh", "cd ${AIRFLOW_HOME:-/opt/airflow}", None),
        ("a.py", '"/opt/airflow-tools", "s3://lake/opt/airflow"', None),
        ("README.md", "/opt/airflow", None),
        ("a.py", 'DAG(template_searchpath=["/opt/airflow/dags", "/opt/airflow/dags/sql"])', None),
        ("a.py", 'DAG(template_searchpath="/opt/airflow/sql")', "list sql in airflow.files"),
        ("a.py", 'open("/lake/a.csv")', 'replace /lake with os.environ["AIRFLOW_HOME"] + "/data"'),
        ("a.sh", "cat /opt/airflow/in/a.csv", "replace /opt/airflow/in with $AIRFLOW_HOME/ops/in, and list ops/in"),
        ("a.sh", "cp /lake/a /lake/b /lake/c /lake/d .", "with $AIRFLOW_HOME/data; the file contains 4"),
        ("a.yml", "path: /sources/data/a.csv", "use a relative path, data/a.csv"),
        ("a.py", '"s3://lake/a", "/lakes", f"{base}/lake", home + "/lake"', None),
    ],
)
def test_a_path_of_the_image_gets_a_warning_with_its_edit(
    tmp_path: Path, name: str, line: str, edit: str | None
) -> None:
    volumes = "['./dags:/opt/airflow/dags', './data:/lake/', './ops/in:/opt/airflow/in', '.:/sources']"
    compose = f"services: {{worker: {{volumes: {volumes}}}}}"
    write(tmp_path, {f"dags/{name}": f"\n{line}\n", "r.txt": "", "compose.yaml": compose})
    found = list(path_warnings(Packer(tmp_path), AirflowConfig(dags="dags", requirements="r.txt", keep=("data",))))
    assert [(one.file, one.line, edit in one.message) for one in found] == ([(f"dags/{name}", 2, True)] if edit else [])


def test_a_kept_folder_with_files_that_are_not_sent_gets_a_warning(tmp_path: Path) -> None:
    files = ("dags/a.py", "r.txt", "seeds/a.csv", "sent/a.csv", "local/a.csv", "empty/.gitkeep")
    write(tmp_path, dict.fromkeys(files, "") | {".primeignore": "local\n"})
    keep, env = ("seeds", "sent", "local", "empty", "absent"), {"DB": "/opt/airflow/a.db"}
    source = AirflowConfig(dags="dags", requirements="r.txt", files=("sent",), keep=keep, env=env)
    found = [(one.key, one.message.split()[0]) for one in path_warnings(Packer(tmp_path), source)]
    assert found == [("airflow.env.DB", "/opt/airflow/a.db"), ("airflow.keep", "seeds")]


@pytest.mark.parametrize(
    "mounts", [{"/opt/airflow": "."}, {"/opt/airflow/dags": "dags", "/opt/airflow/out/a": "out/a"}]
)
def test_a_path_in_the_home_that_no_mount_has_gets_one_warning(tmp_path: Path, mounts: dict[str, str]) -> None:
    paths = ("trips.csv", "trips.csv", "tmp/a", "dags/a.py", "out/a/b", "logs/a", "a.lock", "", "{folder}/a")
    write(tmp_path, {"dags/a.py": "\n".join(f'"cat /opt/airflow/{path}"' for path in paths), "r.txt": ""})
    keys = {"mounts": mounts, "keep": ("out/a",), "scratch": ("*.lock",)}
    found = path_warnings(Packer(tmp_path), AirflowConfig(dags="/opt/airflow/dags", requirements="r.txt", **keys))
    cures = [(one.line, one.message.split("`")[1]) for one in found]
    assert cures == [(1, "/opt/airflow/data: data"), (3, "/opt/airflow/tmp: tmp")]
