"""The files of `airflow.mounts` in a real process: with a mount namespace, through a link, and without either."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest

from agent.jobspec.guarded_secrets import SENSITIVE
from agent.plugins.programs.airflow.importing import withhold
from agent.project.children import PLUGINS
from agent.util.kept_names import terms_of
from tests.plugins.namespaces import needs_mounts

TASK = """
import json, os, shutil, sys
from pathlib import Path
from subprocess import getoutput as sh
from programs.airflow import importing, mounts, secret_files
layout, run, code, secrets = json.loads(sys.argv[1])
own = Path(os.environ["JOB_DIR"])
files = secret_files.SecretFiles(secret_files.contents_of(layout["secret_files"], secrets))
view = mounts.view_of_task(layout, own / "tree", own / "in", run, files)
print(json.dumps(eval(code)))
files.close()
shutil.rmtree(own / "tree", ignore_errors=True)
"""
FILES = {"dags/a.py": "a", "dags/sql/hidden": "", "sql/b.sql": "b", "prime-airflow-values.json": "", ".secret": ""}
USER = ("unshare", "--map-user=1000", "--map-group=1000")
FORBIDDEN = ("unshare", "-r", "sh", "-c", 'echo 0 > /proc/sys/user/max_mnt_namespaces && exec "$@"', "sh")


class Host:
    """A machine with a kept folder and a cache. way: the command that starts its tasks."""

    def __init__(self, root: Path, way: tuple[str, ...], home: str, **mounts: str) -> None:
        self.root, self.way, self.log = root, way, ""
        table = {home: ".", f"{home}/dags/sql": "sql", **mounts}
        self.layout = {
            "home": home,
            "mounts": table,
            "keep": ["data", "out"],
            "dags": "",
            "plugins": "",
            "env": ["DIR"],
            "scratch": [],
            "shared_home": False,
            "secret_files": {},
        }
        self.secrets = {"KEY": "first line\nsecond line", "WORD": "sesame"}
        (root / "kept").mkdir()

    def task(self, code: str, files: dict[str, str] = FILES, **of_run: Any) -> Any:
        """Return the value of an expression in a task."""
        return self.result(self.start(code, files, **of_run))

    def result(self, task: subprocess.Popen[str]) -> Any:
        """End the input of a task, and return its value."""
        output, errors = task.communicate()
        self.log = errors + output
        assert task.returncode == 0, self.log
        return json.loads(output.splitlines()[-1])

    def start(
        self, code: str, files: dict[str, str] = FILES, day: int = 1, namespace: str = "sales", project: str = "shop"
    ) -> subprocess.Popen[str]:
        """Start a task. All runs of a day have one workspace."""
        own = Path(tempfile.mkdtemp(dir=self.root))
        (own / "tree").mkdir()
        for name, text in files.items():
            (own / "in" / name).parent.mkdir(parents=True, exist_ok=True)
            (own / "in" / name).write_text(text)
        run = {"project": project, "namespace": namespace, "created_at": f"2026-03-0{day}T00:00:00Z"}
        env = {"JOB_DIR": str(own), "PRIME_CACHE": str(self.root / "cache"), "DIR": f"{self.layout['home']}/sql"}
        env |= {"PRIME_KEPT": terms_of(str(self.root / "kept"), "", 1, is_new=False), "PYTHONPATH": str(PLUGINS)}
        command = [*self.way, sys.executable, "-S", "-c", TASK, json.dumps([self.layout, run, code, self.secrets])]
        (workspace := self.root / f"workspace-{day}").mkdir(exist_ok=True)
        env |= {"WORKSPACE": str(workspace), "WORKSPACE_LOST": "false"}
        return subprocess.Popen(command, env=os.environ | env, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True)


def paths_of_the_host() -> set[Path]:
    """Return what is beside the mounts, except for the folder that the Docker engine of other tests creates."""
    paths = {path for folder in ("/", "/opt", "/usr/local") for path in Path(folder).iterdir()}
    return paths - {Path("/opt/containerd")}


@needs_mounts
@pytest.mark.parametrize("way", [(), USER], ids=["own user", "without capabilities"])
def test_a_task_and_its_children_see_the_mounts_and_the_host_does_not(tmp_path: Path, way: tuple[str, ...]) -> None:
    host = Host(tmp_path, way, "/usr/local/airflow", **{"/shop-out": "out", "/opt/shop/b.sql": "sql/b.sql"})
    before = paths_of_the_host()
    script = "pwd; ls -A; ls dags/sql; cat data/../dags/a.py /opt/shop/b.sql; echo 1 > data/x; echo 2 > /shop-out/y"
    seen, status = host.task(f"sh({script!r}).split(), open('/proc/self/status').read()")
    assert seen == ["/usr/local/airflow", "dags", "data", "out", "sql", "b.sql", "ab"]
    assert "NoNewPrivs:\t1" in status
    assert not way or re.search(r"CapPrm:\t0+\n", status)
    assert [(tmp_path / "kept" / name).read_text() for name in ("data/x", "out/y")] == ["1\n", "2\n"]
    assert paths_of_the_host() == before


@needs_mounts
def test_a_mount_hides_no_folder_of_the_host(tmp_path: Path) -> None:
    (taken := tmp_path / "taken").mkdir()
    (taken / "of-the-host").touch()
    host = Host(tmp_path, (), "/opt/airflow", **{str(taken): "sql"})
    assert host.task(f"sh('ls {taken}'), [*view.missing]") == ["of-the-host", [str(taken)]]


@needs_mounts
def test_without_a_namespace_a_task_has_its_files_elsewhere_and_knows_what_it_lacks(tmp_path: Path) -> None:
    host = Host(tmp_path, FORBIDDEN, "/opt/airflow")
    files = FILES | {"a.py": 'x = f"/opt/airflow/{x}"', "b.py": 'os.getenv("AIRFLOW_HOME", "/opt/airflow")'}
    values = ["/opt/airflow/data", '{"inbox": "/opt/airflow"}', "/opt/airflow2", "gs://b/opt/airflow"]
    code = f"""(
        [bool(view.lack_in(one, "it")) for one in {values}],
        [bool(view.lack_in_file(Path(one))) for one in ("a.py", "b.py")],
        os.listdir(view.environment({{}})["DIR"]),
        view.lasting()([os.getcwd() + "/dags/../data/x"]),
        importing.redirect(view.local) or [one.read_text() for one in Path("/opt/airflow/dags").rglob("*.sql")],
    )"""
    kept = [str(tmp_path / "kept/data/x")]
    assert host.task(code, files) == [[True, True, False, False], [True, False], ["b.sql"], kept, ["b"]]


@needs_mounts
def test_the_link_from_the_log_serves_one_namespace_with_the_files_of_its_newest_run(tmp_path: Path) -> None:
    host = Host(tmp_path, FORBIDDEN, home := str(tmp_path / "opt/airflow"))
    assert host.task("[*view.missing]") == [home]
    subprocess.run(["/bin/sh", "-c", host.log.split("`")[1]], check=True)
    code = f"sh('cd {home}; cat dags/a.py >> data/seen; cat data/seen'), [*view.missing]"
    assert host.task(code) == ["a", []]
    assert host.task(code, FILES | {"dags/a.py": "n"}, day=3) == ["an", []]
    assert "warning" not in host.log
    assert host.task(code, day=2) == ["ann", []]
    assert "warning" in host.log
    assert host.task("[*view.missing]", namespace="other") == [home]


@needs_mounts
def test_each_test_uses_the_link_of_its_project_whose_runs_never_see_its_files(tmp_path: Path) -> None:
    host = Host(tmp_path, FORBIDDEN, home := str(tmp_path / "opt/airflow"))
    host.task("0", project="shop.t-0000aaaa")
    subprocess.run(["/bin/sh", "-c", host.log.split("`")[1]], check=True)
    code = f"sh('cat {home}/dags/a.py')"
    assert host.task(code, FILES | {"dags/a.py": "tested"}, day=3, project="shop.t-0000bbbb") == "tested"
    assert host.task(code, day=2) == "a"


def test_a_test_waits_until_the_tasks_of_its_project_have_left_the_link(tmp_path: Path) -> None:
    code = (
        "import pathlib, sys; from programs.airflow.mount_tree import take_turn; "
        "take_turn(pathlib.Path(sys.argv[1]), sys.argv[2]); print('in'); sys.stdin.read()"
    )

    def task(project: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-Suc", code, tmp_path, project]
        return subprocess.Popen(command, cwd=PLUGINS, stdin=PIPE, stdout=PIPE, stderr=subprocess.STDOUT)

    with task("shop") as first, task("shop") as second:
        assert [one.stdout.readline() for one in (first, second)] == [b"in\n"] * 2
        with task("shop.t-0000aaaa") as test:
            before = test.stdout.readline()
            first.stdin.close()
            second.stdin.close()
            assert before != b"in\n"
            assert test.stdout.readline() == b"in\n"


@needs_mounts
def test_a_link_replaces_the_user_namespace_only_with_the_setting_from_the_hint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Host(tmp_path, USER, home := str(tmp_path / "opt/airflow"))
    assert "MOUNT_NAMESPACE" in host.task("view.hint")
    shutil.rmtree(home, ignore_errors=True)  # below /tmp, a mount leaves an empty folder
    monkeypatch.setenv("MOUNT_NAMESPACE", "false")
    assert host.task("view.hint, [*view.missing]") == ["", [home]]
    subprocess.run(["/bin/sh", "-c", host.log.split("`")[1]], check=True)
    assert host.task(f"view.hint, sh('cat {home}/dags/a.py')") == ["", "a"]


@needs_mounts
def test_a_link_at_a_usual_home_does_not_replace_the_mount_namespace(tmp_path: Path) -> None:
    target = tmp_path / "cache/mounts/shop@sales/current/home/airflow/gcs"
    link = f'mount -t tmpfs -o mode=755 own /home; mkdir /home/airflow; ln -s {target} /home/airflow && exec "$@"'
    if any(Path(path).resolve().is_relative_to("/home") for path in (__file__, sys.executable, tmp_path)):
        pytest.skip("it would hide its own files below /home")
    host = Host(tmp_path, ("unshare", "-rm", "sh", "-c", link, "sh", *USER), "/home/airflow/gcs")
    assert host.task("view.private") == {}


@needs_mounts
def test_the_home_has_a_folder_for_logs(tmp_path: Path) -> None:
    host = Host(tmp_path, USER, home := str(tmp_path / "opt/airflow"))
    assert host.task(f"view.environment({{}}) and Path('{home}/logs/own.log').write_text('a')") == 1


@needs_mounts
@pytest.mark.parametrize("way", [USER, FORBIDDEN], ids=["mounted", "not mounted"])
def test_a_shared_home_lasts_for_one_run_and_gets_only_what_an_apply_has_changed(
    tmp_path: Path, way: tuple[str, ...]
) -> None:
    host = Host(tmp_path, way, "/opt/airflow")
    host.layout["shared_home"] = True
    files = FILES | {"dags/old.py": "o", "sql/c.sql": "c"}
    writes = "printf h > .hidden; printf t > sql/c.sql; printf k > data/x"
    assert host.task(f"sh({writes!r}), view.changed_for_run()", files) == ["", ["dags/sql/c.sql", "sql/c.sql"]]
    reads = "sh('cat .hidden sql/c.sql data/x dags/*.py 2> /dev/null'), view.changed_for_run()"
    assert host.task(reads, files) == ["htkao", []]
    assert host.task(reads, FILES | {"dags/a.py": "n", "sql/c.sql": "c"}) == ["htkn", []]
    assert host.task(reads, files, day=2) == ["ckao", []]
    assert (tmp_path / "kept/data/x").read_text() == "k"


@needs_mounts
@pytest.mark.parametrize("way", [USER, FORBIDDEN], ids=["mounted", "not mounted"])
def test_a_secret_file_outlasts_other_attempts_and_leaves_no_copy(tmp_path: Path, way: tuple[str, ...]) -> None:
    host = Host(tmp_path, way, "/opt/airflow")
    host.layout["shared_home"] = True
    host.layout["secret_files"] = {"/opt/airflow/dags/a.py": "KEY", "/opt/airflow/data/word": "WORD", "/k/word": "WORD"}
    reads = "[Path(view.local(path)).read_text() for path in layout['secret_files']]"
    waits = f"print('ready', file=sys.stderr, flush=True) or sys.stdin.read() or {reads}"
    with host.start(waits) as waiting, host.start(waits) as killed:
        assert all("ready\n" in iter(one.stderr.readline, "") for one in (waiting, killed))
        links = (one for one in tmp_path.rglob("*") if one.name in ("word", "a.py") and one.is_symlink())
        targets = [link.readlink() for link in links]
        assert {target.parent.stat().st_mode & 0o777 for target in targets} == {0o700}
        assert host.task(reads) == ["first line\nsecond line\n", "sesame", "sesame"]
        killed.kill()
        killed.wait()
        assert host.task("0") == 0
        assert host.result(waiting) == ["first line\nsecond line\n", "sesame", "sesame"]
    assert not any(target.exists() for target in targets)
    assert not any(b"sesame" in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())


@needs_mounts
def test_the_link_of_an_operator_shows_a_secret_file_only_while_a_task_runs(tmp_path: Path) -> None:
    host = Host(tmp_path, FORBIDDEN, home := str(tmp_path / "opt/airflow"))
    host.layout["secret_files"] = {f"{home}/word": "WORD"}
    host.task("0")
    subprocess.run(["/bin/sh", "-c", host.log.split("`")[1]], check=True)
    assert host.task(f"sh('cat {home}/word word')") == "sesamesesame"
    assert not Path(home, "word").exists()


@needs_mounts
@pytest.mark.parametrize(("entry", "cause"), [("WORD", "another file"), ("base64:KEY", "prime secret set KEY")])
def test_a_secret_file_that_cannot_be_shown_fails_the_task(tmp_path: Path, entry: str, cause: str) -> None:
    host = Host(tmp_path, USER, "/opt/airflow")
    host.task("sh('echo old > data/word')")
    host.layout["secret_files"] = {"/opt/airflow/data/word": entry}
    with pytest.raises(AssertionError, match=cause):
        host.task("0")
    assert (tmp_path / "kept/data/word").read_text() == "old\n"


def test_the_facts_have_no_password_unless_the_code_of_the_dag_shows_it() -> None:
    def dag(file: str, **keys: str) -> dict[str, Any]:
        empty = {"description": "", "schedule": {"condition": None}, "tasks": {}, "secrets": [], "awaited": []}
        return {**empty, "dag_id": file, "sources": {file: ""}, **keys}

    dags = [dag("a", owner="airflow", pool="old_keys", description="with s3cr/t"), dag("b", owner="hunter22")]
    facts = {"dags": dags, "errors": {"c": "bad login: hunter22"}, "read": {}, "lacking": [], "keys": {}}
    hidden = {"DB": "airflow", "URL": "mysql://me:s3cr%2Ft@db", "JSON": json.dumps({"extra": '{"token": "hunter22"}'})}
    hidden["TABLES"] = '{"old_keys": "old_keys"}'
    withhold(facts, hidden, hidden, SENSITIVE, lambda _file: "import airflow")
    assert [(one["dag_id"], one["description"]) for one in dags] == [("a", "with ***")]
    assert sorted(facts["errors"]) == ["b", "c"]
    assert "hunter22" not in json.dumps(facts)
