"""What the entries of `files` take from a project folder."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.limits import FILES_BYTES_MAX
from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from agent.project.sent_files import Packed, Packer
from agent.store import data_dir
from agent.store.identity import load_identity
from tests.project.trees import write

JOB = "jobs/load/job.yaml"
PROJECT = {
    "optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
    JOB: "version: 3\nname: load\nowner: me\ntask: {name: shell, config: {SCRIPT: 'true'}}\n",
}
TREE = ["a.py", "b.log", "#c", "d ", "t/k.py", "t/x.log", "t/d/y.py", "s/t/z.py", "s/t/z.log", "s/u/t", "s/größe.py"]


def packed(root: Path, entry: str = "lib") -> Packed:
    archives, messages = Packer(root).pack(JOB, [entry])
    assert messages == []
    return archives[entry]


def names(root: Path, entry: str = "lib") -> list[str]:
    return list(packed(root, entry).listing.files)


def test_an_archive_depends_on_names_content_and_execute_bits_alone(tmp_path: Path) -> None:
    files = {f"lib/{name}": name for name in TREE}
    write(tmp_path / "a", files)
    write(tmp_path / "b", dict(reversed(files.items())))
    for path in (tmp_path / "b").rglob("*"):
        path.chmod(0o700 if path.is_dir() else 0o400)
        os.utime(path, (0, 0))
    assert packed(tmp_path / "a").data == packed(tmp_path / "b").data
    (tmp_path / "b/lib/a.py").chmod(0o500)
    assert packed(tmp_path / "a").data != packed(tmp_path / "b").data


def test_entries_start_at_the_project_or_at_the_job(tmp_path: Path) -> None:
    write(tmp_path, {**PROJECT, "lib/a/b.py": "", "jobs/load/lib/c.py": ""})
    assert names(tmp_path, "lib/a") == names(tmp_path, "lib/a/b.py") == ["lib/a/b.py"]
    assert names(tmp_path, "./lib") == ["lib/c.py"]
    assert names(tmp_path, "./") == ["job.yaml", "lib/c.py"]
    assert names(tmp_path, ".") == [JOB, "jobs/load/lib/c.py", "lib/a/b.py", "optimus.yaml"]


def test_private_and_generated_files_are_left_out_but_not_what_git_ignores(tmp_path: Path) -> None:
    left_out = [".git/config", "a/.env", ".venv/x", "a/__pycache__/x.pyc", ".prime/secret.key", "x.py~", ".DS_Store"]
    write(tmp_path / "lib", {**dict.fromkeys(left_out, ""), ".gitignore": "dbt_packages", "dbt_packages/a.sql": ""})
    write(tmp_path, {".primeignore": "!.env"})
    assert names(tmp_path) == ["lib/.gitignore", "lib/dbt_packages/a.sql"]


@pytest.mark.parametrize(
    ("top", "nested"),
    [
        ("*.log\n!x.log", ""),
        ("\ufeff*.log\r\n# a.py\r\n\r\nt/  \r\n", ""),
        ("*\n!*/\n!*.py", ""),
        ("/lib/t\n/a.py", "/größe.py"),
        ("lib/t/**\n!lib/t/k.py", "t/*"),
        ("**/t/\n!s", ""),
        ("*.log\nt", "!/t"),
        ("\\#c\nd\\ \n[ab].*\nbad\\", "**/z.p?"),
        ("lib/**/t/**/*.p*y\n[!a].l*\n[]#]c\n*[", "**\n!**/\n!*ö*e*"),
    ],
)
def test_primeignore_leaves_out_what_git_would(tmp_path: Path, top: str, nested: str) -> None:
    write(tmp_path, {**{f"lib/{name}": "" for name in TREE}, ".primeignore": top, "lib/s/.primeignore": nested})
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    command = ["git", "ls-files", "-oz", "--exclude-per-directory=.primeignore", "--exclude=.primeignore"]
    assert names(tmp_path) == sorted(subprocess.check_output(command, cwd=tmp_path).decode().split("\0")[:-1])


def test_a_link_in_the_project_arrives_as_a_copy_of_its_target(tmp_path: Path) -> None:
    root = tmp_path / "project"
    write(root, {"lib/a.py": "a", "shared/b.py": "bb"})
    for link, target in {"lib/file": "../shared/b.py", "lib/folder": root / "shared", "entry": "shared"}.items():
        (root / link).symlink_to(target)
    (tmp_path / "linked").symlink_to(root)
    sizes = {path: file.size for path, file in packed(tmp_path / "linked").listing.files.items()}
    assert sizes == {"lib/a.py": 1, "lib/file": 2, "lib/folder/b.py": 2}
    assert names(root, "entry") == ["entry/b.py"]


def sparse(path: Path) -> None:
    with path.open("wb") as file:
        file.truncate(FILES_BYTES_MAX + 1)


@pytest.mark.parametrize(
    ("entry", "make", "named"),
    [
        ("lib", lambda path: path.symlink_to("../../outside"), "lib/x"),
        ("lib", lambda path: path.symlink_to("../../outside/file"), "lib/x"),
        ("lib/x/file", lambda path: path.symlink_to("../../outside"), "lib/x/file"),
        ("lib", lambda path: path.symlink_to("nothing"), "lib/x"),
        ("lib", lambda path: path.symlink_to("x"), "lib/x"),
        ("lib", lambda path: path.symlink_to("."), "lib/x"),
        ("lib", os.mkfifo, "lib/x"),
        ("lib", sparse, "64 MiB"),
        ("lib", lambda path: path.with_name(os.fsdecode(b"x\xff")).touch(), "lib/x"),
        ("lib", lambda path: path.with_name("x\n").touch(), "lib/x"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("x", "utf-16"), "lib/.primeignore"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("[z-a]"), "lib/.primeignore"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("*a" * 13), "wildcards"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("[[:digit:]]*"), "[0-9]"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("x\n" * 20_000), "patterns"),
        ("lib", lambda path: path.with_name(".primeignore").write_text("*"), ".primeignore"),
        ("lib/a.py", lambda path: path.with_name(".primeignore").write_text("*.py"), ".primeignore"),
        ("lib/.env", lambda path: path.with_name(".env").touch(), "lib/.env"),
        ("./lib", Path.touch, "jobs/load/lib"),
        ("lib/*.py", Path.touch, "pattern"),
        ("lib", lambda path: write(path.parents[1], {"jobs/load/assets/lib/a.py": ""}), "in/lib/a.py"),
    ],
)
def test_what_cannot_be_sent_is_an_error_at_the_key_that_names_it(
    tmp_path: Path, entry: str, make: Callable[[Path], object], named: str
) -> None:
    root = tmp_path / "project"
    write(tmp_path, {"outside/file": ""})
    write(root, {**PROJECT, "lib/a.py": "", "this.yaml": f"files: ['{entry}']"})
    make(root / "lib/x")
    folder = load_folder(root)
    (problem,) = validate(folder).of(Severity.ERROR)
    assert (problem.file, problem.line, problem.key) == ("this.yaml", 1, "files")
    assert named.encode() in problem.message.encode()
    assert list(folder.packer.paths(JOB, [entry]))


def test_the_paths_to_watch_are_those_that_can_change_an_entry(tmp_path: Path) -> None:
    write(tmp_path, {"lib/a.py": "", "lib/target/b": "", "lib/.primeignore": "target", "other": ""})
    found = {str(path.relative_to(tmp_path)) for path in Packer(tmp_path).paths(JOB, ["lib", "missing"])}
    assert found == {".primeignore", "lib", "lib/.primeignore", "lib/a.py", "missing"}


def test_the_data_directory_of_an_agent_is_refused_whatever_its_name(tmp_path: Path) -> None:
    """P8: it has the keys of the cluster and of its secrets."""
    write(tmp_path, {"lib/a.py": "", "lib/other/identity.json": ""})
    data_dir.prepare(tmp_path / "lib/state")
    load_identity(tmp_path / "lib/state")
    write(tmp_path, {"lib/state/secret.key": ""})
    entries = [".", "lib", "lib/state", "lib/state/secret.key"]
    archives, messages = Packer(tmp_path).pack(JOB, entries)
    assert (archives, ["lib/state" in message for message in messages]) == ({}, [True] * len(entries))
    write(tmp_path, {".primeignore": "state"})
    assert names(tmp_path) == ["lib/a.py", "lib/other/identity.json"]
