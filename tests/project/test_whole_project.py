"""Which jobs get the whole project, and what it leaves out."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from agent.jobspec.errors import Problem
from agent.jobspec.file_archive import Listing
from agent.jobspec.file_entries import IMPLIED_PROJECT
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.limits import FILES_BYTES_MAX
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from agent.project.job_search import find_job
from agent.project.requests import archives_of
from agent.project.sent_files import Packer
from tests.project.trees import write

LOOP = 'for name in data/*.csv; do load "$name"; done'


@pytest.fixture(autouse=True)
def _own_git_settings(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    home = tmp_path_factory.mktemp("home")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home))
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(home / "gitconfig"))


def git(root: Path, *words: str) -> str:
    return subprocess.run(["git", *words], cwd=root, check=True, capture_output=True, text=True).stdout


def uploaded(root: Path, entry: str = ".") -> set[str]:
    """Return the files of an entry, and its empty folders with a final slash."""
    archives, messages = Packer(root).pack("prime.yaml", [entry])
    assert messages == []
    return paths_of(archives[entry].listing)


def paths_of(listing: Listing) -> set[str]:
    paths = {*listing.files, *(f"{folder}/" for folder in listing.empty_folders)}
    return {path for path in paths if not path.endswith((".gitignore", "prime.yaml"))}


def project(root: Path, files: dict[str, str], **jobs: dict[str, Any]) -> None:
    write(root, {"prime.yaml": json.dumps({"project": "shop", "jobs": jobs}), **files})


def sent(root: Path, *, runs_locally: bool = False) -> tuple[JobSpec, set[str]]:
    """Return the job `load` as it is sent, and the paths that it gets."""
    folder = load_folder(root)
    folder.runs_locally = runs_locally
    job, spec = find_job(folder, "load")
    return spec, {path for archive in archives_of(job).values() for path in paths_of(archive.listing)}


def problems(root: Path) -> list[Problem]:
    return list(validate(load_folder(root)).problems)


def test_the_upload_has_the_files_that_git_would_add(tmp_path: Path) -> None:
    names = ["a.py", "a.key", "keep.key", "out/x", "lib/out", "lib/b.py", "lib/b.tmp", "lib/c/d.key", "mine", "ours"]
    rules = {".gitignore": "*.key\n!keep.key\nout/\n\\\n[z-a]\n", "lib/.gitignore": "/b.tmp\n!c/d.key\n"}
    write(tmp_path, dict.fromkeys([*names, "out/tracked", "old.key"], "") | rules)
    git(tmp_path, "init")
    git(tmp_path, "add", "--force", "out/tracked", "old.key")
    write(tmp_path, {".git/info/exclude": "ours\n"})
    write(Path(os.environ["XDG_CONFIG_HOME"]), {"git/ignore": "mine\n"})
    of_git = git(tmp_path, "ls-files", "--cached", "--others", "--exclude-standard").split()
    expected = {"a.py", "keep.key", "lib/out", "lib/b.py", "lib/c/d.key", "out/tracked", "old.key"}
    assert uploaded(tmp_path) == expected == {name for name in of_git if not name.endswith(".gitignore")}
    assert uploaded(tmp_path, "out") == {"out/x", "out/tracked"}


@pytest.mark.parametrize(("rules", "expected"), [("*.key", {"a.py"}), ("*", {"a.py", "a.key"})])
def test_a_repository_above_the_project_counts_unless_it_ignores_the_project(
    tmp_path: Path, rules: str, expected: set[str]
) -> None:
    write(tmp_path, {".gitignore": rules, "jobs/shop/a.py": "", "jobs/shop/a.key": ""})
    git(tmp_path, "init")
    assert uploaded(tmp_path / "jobs/shop") == expected


def test_a_nested_repository_has_its_own_rules_and_tracked_files(tmp_path: Path) -> None:
    write(
        tmp_path, {".gitignore": "*.csv", "lib/.gitignore": "*.key", "lib/a.csv": "", "lib/a.key": "", "lib/b.key": ""}
    )
    git(tmp_path, "init")
    git(tmp_path / "lib", "init")
    git(tmp_path / "lib", "add", "--force", "b.key")
    assert uploaded(tmp_path) == {"lib/a.csv", "lib/b.key"}


def test_nothing_is_dropped_on_a_guess_if_git_is_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, {"a.py": "", "a.key": ""})
    git(tmp_path, "init")
    monkeypatch.setenv("PATH", "")
    assert uploaded(tmp_path) == {"a.py", "a.key"}
    write(tmp_path, {".gitignore": "*.key"})
    assert "git ls-files" in str(Packer(tmp_path).pack_entry("prime.yaml", "."))


@pytest.mark.parametrize(
    ("included", "expected"),
    [
        ("", set()),
        ("!feeds/", {"feeds/a.txt", "feeds/old/b.txt"}),
        ("!/feeds/**", {"feeds/a.txt", "feeds/a.key", "feeds/old/b.txt"}),
        ("!feeds/old/b.txt", {"feeds/old/b.txt"}),
        ("!*.txt", set()),
        ("!py/", {"py/pyvenv.cfg"}),
    ],
)
def test_primeignore_includes_paths_again(tmp_path: Path, included: str, expected: set[str]) -> None:
    names = ["a.py", "feeds/a.txt", "feeds/a.key", "feeds/old/b.txt", "py/pyvenv.cfg", "conda/conda-meta/history"]
    write(tmp_path, dict.fromkeys(names, "") | {".gitignore": "feeds/\n*.key\n", ".primeignore": included})
    assert uploaded(tmp_path) == {"a.py", *expected}


def test_a_link_does_not_upload_an_ignored_file(tmp_path: Path) -> None:
    write(tmp_path, {".gitignore": "private/", "private/token": "", "a.py": ""})
    (tmp_path / "token").symlink_to("private/token")
    (tmp_path / "b.py").symlink_to("a.py")
    assert uploaded(tmp_path) == {"a.py", "b.py"}


def test_empty_folders_are_uploaded(tmp_path: Path) -> None:
    write(tmp_path, {".gitignore": "*.log", "logs/a.log": "", "lib/a.py": "", "cache/.gitignore": "*"})
    (tmp_path / "lib/out/new").mkdir(parents=True)
    assert uploaded(tmp_path) == {"logs/", "lib/a.py", "lib/out/new/"}
    assert uploaded(tmp_path, "lib/out/new") == {"lib/out/new/"}


@pytest.mark.parametrize(
    ("keys", "gets_project"),
    [
        ({"run": LOOP}, True),
        ({"steps": {"read": {"run": LOOP}}}, True),
        ({"run": "cd data\nwc -l a.csv"}, True),
        ({"run": "grep -q 7 data/a.csv || echo 7 >> data/a.csv", "keep": ["data"]}, True),
        ({"run": LOOP, "allow": ["unsent_file"]}, False),
        ({"run": "make"}, False),
        ({"run": "echo data/a.csv"}, False),
        ({"run": "mkdir data\nfetch > data/a.csv\nload data/a.csv"}, False),
    ],
)
def test_a_job_without_files_gets_the_project_if_it_reads_any(
    tmp_path: Path, keys: dict[str, Any], gets_project: bool
) -> None:
    project(tmp_path, {"data/a.csv": "", "Makefile": ""}, load=keys)
    spec, paths = sent(tmp_path)
    assert (spec.files or (), paths) == (
        ((IMPLIED_PROJECT,), {"data/a.csv", "Makefile"}) if gets_project else ((), set())
    )
    assert problems(tmp_path) == []


@pytest.mark.parametrize(
    ("command", "gets_project"),
    [
        ("python -m src.main --run-once", True),
        ("python3.15 -u -m etl", True),
        ("python -m main", False),  # installed from src/
        ("python -m pip --version", False),
    ],
)
def test_a_command_gets_the_project_that_has_its_module(tmp_path: Path, command: str, gets_project: bool) -> None:
    modules = {"src/main.py", "etl/__main__.py"}
    project(tmp_path, dict.fromkeys(modules, ""), load={"run": command})
    assert (sent(tmp_path)[1], problems(tmp_path)) == (modules if gets_project else set(), [])


@pytest.mark.parametrize(
    ("keys", "gets_project"),
    [
        ({"run": "digest send | tail", "requirements": "pyproject.toml"}, True),
        ({"steps": {"one": {"run": "digest send"}}, "requirements": "pyproject.toml"}, True),
        ({"run": "echo digest", "requirements": "pyproject.toml"}, False),
        ({"run": "digest send"}, False),
        ({"run": "npm ci && npm start"}, True),
        ({"run": "cd /srv/bot && npm start"}, False),
    ],
)
def test_a_command_gets_the_project_that_defines_it(tmp_path: Path, keys: dict[str, Any], gets_project: bool) -> None:
    manifest = '[project]\nname = "etl"\nversion = "1"\nscripts = {digest = "etl:main"}\n'
    project(tmp_path, {"pyproject.toml": manifest, "package.json": "{}", "src/etl.py": ""}, load=keys)
    assert ("src/etl.py" in sent(tmp_path)[1], problems(tmp_path)) == (gets_project, [])


def test_a_script_that_imports_from_src_needs_that_folder(tmp_path: Path) -> None:
    scripts = {"main.py": "from src.load import load\n", "src/load.py": ""}
    project(tmp_path, scripts, load={"run": "python main.py", "files": ["main.py"]})
    assert [(one.check, "src/load.py" in one.message) for one in problems(tmp_path)] == [("unsent_file", True)]


def test_a_python_task_gets_the_project_that_has_its_script(tmp_path: Path) -> None:
    project(tmp_path, {"scripts/load.py": ""}, load={"task": {"name": "python", "config": {"FILE": "scripts/load.py"}}})
    assert (sent(tmp_path)[1], problems(tmp_path)) == ({"scripts/load.py"}, [])


def test_a_function_gets_the_project_if_that_has_its_modules(tmp_path: Path) -> None:
    jobs = 'import prime\n\n@prime.job\ndef load():\n    open("data/a.csv")\n\n@prime.job\ndef other():\n    pass\n'
    write(tmp_path, {"prime.yaml": "project: shop\n", "jobs/jobs.py": jobs, "data/a.csv": ""})
    assert "data/a.csv" in sent(tmp_path)[1]
    assert find_job(load_folder(tmp_path), "other")[1].files == ("jobs/jobs.py",)
    assert problems(tmp_path) == []
    write(tmp_path, {"jobs/jobs.py": jobs.replace("@prime.job", '@prime.job(files=["."])')})
    assert (sent(tmp_path)[0].files, problems(tmp_path)) == ((".",), [])
    write(tmp_path, {"jobs/jobs.py": jobs, ".gitignore": "jobs.py"})
    assert [problem.check for problem in problems(tmp_path)] == ["unsent_file"]


IGNORED = {
    ".gitignore": "data/*.csv\n*.db\nseen.txt\nsettings.py\n*.log\nlogs/\ndist/\n",
    **dict.fromkeys(["data/a.csv", "data/.gitkeep", "prices.db", "seen.txt", "settings.py", "dist/a.whl"], ""),
    **dict.fromkeys(["load.log", "logs/old.log", "venv/pyvenv.cfg", "venv/bin/activate"], ""),
}


@pytest.mark.parametrize(
    ("script", "advice", "cure"),
    [
        (LOOP, "`!/data/a.csv`", "!/data/a.csv"),
        ("load --input ./data", "`!/data/**`", "!/data/**"),
        ("python3 main.py", "prime files put", "settings.py"),
        ("grep -q 7 seen.txt || echo 7 >> seen.txt", "`keep: [seen.txt]`", "seen.txt"),
        ("sqlite3 prices.db .tables", "`keep: [prices.db]`", "*.db"),
    ],
)
def test_a_job_that_reads_an_ignored_path_is_rejected_until_primeignore_decides(
    tmp_path: Path, script: str, advice: str, cure: str
) -> None:
    project(tmp_path, IGNORED | {"load.sh": script, "main.py": "import settings"}, load={"run": "bash load.sh"})
    [problem] = problems(tmp_path)
    assert (problem.check, problem.severity) == ("unsent_file", "error")
    assert advice in problem.hint
    write(tmp_path, {".primeignore": cure})
    assert problems(tmp_path) == []


def test_a_kept_path_cannot_start_empty_unnoticed_while_the_checkout_has_its_data(tmp_path: Path) -> None:
    query = "sqlite3 prices.db .tables"
    project(tmp_path, IGNORED, collect={"run": query, "keep": ["prices.db"]}, load={"run": query})
    assert {(problem.check, "`keep:" in problem.hint) for problem in problems(tmp_path)} == {("unsent_file", False)}
    write(tmp_path, {".primeignore": "prices.db"})
    assert problems(tmp_path) == []
    assert sent(tmp_path, runs_locally=True)[1] == set()


def test_nobody_is_asked_about_logs_and_unused_paths(tmp_path: Path) -> None:
    script = ". venv/bin/activate\ndate >> load.log\ndate | tee -a logs/$DAY.log kept.log\n"
    files = {".gitignore": IGNORED[".gitignore"] + "!kept.log", "kept.log": "", "load.sh": script}
    project(tmp_path, IGNORED | files, load={"run": "bash load.sh"})
    spec, paths = sent(tmp_path)
    assert (problems(tmp_path), paths) == ([], {"load.sh", "data/.gitkeep", "logs/"})
    assert spec.artifacts == ("kept.log", "load.log", "logs/*.log")


@pytest.mark.parametrize(
    ("keys", "artifacts"),
    [
        ({}, {"load.log"}),
        ({"artifacts": ["*.html"]}, {"*.html", "load.log"}),
        ({"run": "mkdir work\ncd work\ndate >> load.log"}, {"**/load.log"}),
        ({"run": "date >> load.log\ngrep -c . load.log"}, set()),
        ({"run": "date >> /var/log/load.log"}, set()),
        ({"run": "cd /srv/shop\ndate >> load.log"}, set()),
        ({"artifacts": []}, set()),
        ({"allow": ["new_files"]}, set()),
        ({"keep": ["load.log"]}, set()),
        ({"workdir": "shared"}, set()),
    ],
)
def test_a_log_that_is_only_written_becomes_an_artifact(
    tmp_path: Path, keys: dict[str, Any], artifacts: set[str]
) -> None:
    project(tmp_path, {}, load={"run": "date >> load.log"} | keys)
    assert set(sent(tmp_path)[0].artifacts or ()) == artifacts


def test_a_local_run_also_gets_the_ignored_files_that_it_reads(tmp_path: Path) -> None:
    files = {".primeignore": "private/", "private/db.ini": "password = sesame42", "private/other": ""}
    project(tmp_path, IGNORED | files, load={"run": f"{LOOP}\ncat private/db.ini"})
    assert sent(tmp_path, runs_locally=True)[1] == {"data/.gitkeep", "data/a.csv", "private/db.ini"}


def test_a_size_error_names_the_largest_paths(tmp_path: Path) -> None:
    project(tmp_path, {"data/a.csv": "", "dumps/old/a.sql": ""}, load={"run": LOOP})
    os.truncate(tmp_path / "dumps/old/a.sql", FILES_BYTES_MAX + 1)
    [problem] = problems(tmp_path)
    assert "dumps (64.0 MiB)" in problem.message


def test_a_recursive_pattern_does_not_follow_links(tmp_path: Path) -> None:
    script = 'from pathlib import Path\nlist(Path(".").rglob("*.csv"))\n'
    project(
        tmp_path,
        {"load.py": script, "a/a.csv": "", "b/b.txt": ""},
        load={"run": "python3 load.py", "files": ["load.py"]},
    )
    for name in "ab":
        (tmp_path / name / "top").symlink_to("..")
    [problem] = problems(tmp_path)
    assert problem.message.startswith("the job uses a, but")
