"""Shipped plugins from the command line, on a real agent: as they are, and as a copy."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.cli.common import REFUSED, USAGE
from agent.plugins import shipped
from agent.project.folder import load_folder
from tests.cli.project import Prime
from tests.cli.terminal import prime
from tests.plugins.attempts import write

pytestmark = pytest.mark.system


JOB = """
version: 3
name: load
owner: me
task:
  name: python
  for_each: {values: [a, b]}
  config: {ARGS: "{{ .item }} {{ .tasks.extract.outputs.rows }}"}
hooks:
  - {name: python, instance: extract, hooktype: pre, config: {FILE: extract.py}}
  - {name: shell, config: {SCRIPT: 'ls -A "$JOB_DIR/in" | xargs'}}
"""
FILES = {
    "jobs/load/job.yaml": JOB,
    "jobs/load/assets/main.py": "import sys\nprint('loads', *sys.argv[1:])\n",
    "jobs/load/assets/extract.py": "open('../out/outputs.json', 'w').write('{\"rows\": 3}')\n",
}


def sources(ask: Prime) -> dict[str, bool]:
    return {plugin["name"]: plugin["shipped"] for plugin in ask("plugin", "list", "-o", "json").json()["plugins"]}


def test_a_task_and_its_hook_run_python_without_a_step_before(ask: Prime, folder: Path) -> None:
    write(folder, FILES)
    assert prime("job", "validate", "jobs/load", "-o", "json", folder=folder).json()["warnings"] == []
    ran = ask("job", "run", "-f", "jobs/load/job.yaml", "--follow")
    assert ran.code == 0, ran
    printed = {line.partition("| ")[2] for line in ran.out.splitlines()}
    assert {"loads a 3", "loads b 3", "extract.py main.py"} <= printed
    assert sources(ask) == {"container": False, "shell": False, **dict.fromkeys(shipped(), True)}


def test_a_changed_copy_wins_and_the_shipped_plugin_never_runs_in_its_place(ask: Prime, folder: Path) -> None:
    write(folder, FILES)
    assert prime("plugin", "add", "python", folder=folder / "jobs").code == 0
    program = folder / "plugins/python/programs/python_start.py"
    program.write_text(program.read_text().replace("    main()", "    print('{{ changed }}')\n    main()"))
    planned = ask("job", "plan")
    assert (planned.code, "python" in planned.out) == (5, True), planned
    early = ask("job", "run", "-f", "jobs/load/job.yaml")
    assert (early.code, "job.yaml:6:9" in early.err, "prime plugin apply" in early.err) == (REFUSED, True, True)
    assert ask("job", "apply", "jobs/load").code == 0
    assert sources(ask)["python"] is False
    assert ask("job", "run", "load", "--follow").out.count("{{ changed }}") == 3


@pytest.mark.parametrize("text", ["version: 1\nname: python  # ours\nprograms: 3\n", "{"])
def test_the_shipped_plugin_does_not_run_in_place_of_a_copy_with_errors(ask: Prime, folder: Path, text: str) -> None:
    write(folder, {**FILES, "plugins/optimus-plugin-python.yaml": text})
    refused = ask("job", "run", "-f", "jobs/load/job.yaml")
    assert (refused.code, "job.yaml:6:9" in refused.err) == (REFUSED, True)


def test_an_apply_warns_of_a_script_that_does_not_reach_its_task(ask: Prime, folder: Path) -> None:
    write(folder, {path.replace("assets/extract", "extract"): text for path, text in FILES.items()})
    applied = ask("job", "apply", "jobs/load")
    assert (applied.code, applied.err.count("warning: hooks[0].config.FILE")) == (0, 1), applied


@pytest.mark.parametrize("name", shipped())
def test_a_copy_has_the_same_programs_under_any_name(folder: Path, name: str) -> None:
    added = prime("plugin", "add", name, "--as", "null", "-o", "json", folder=folder).json()
    assert all((folder / file).is_file() for file in added["files"])
    project = load_folder(folder)
    assert (project.problems, project.plugins["null"].sources) == ([], shipped()[name].sources)
    (folder / added["files"][-1]).unlink()
    assert [problem.key for problem in load_folder(folder).problems] == ["programs"]


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("pyton",), USAGE),
        (("python", "--as", "../up"), USAGE),
        (("python", "--as", "shell"), USAGE),
        (("python", "--as", "say"), REFUSED),
        (("python", "--as", "taken"), REFUSED),
    ],
)
def test_a_copy_replaces_nothing(folder: Path, words: tuple[str, ...], code: int) -> None:
    write(folder, {"plugins/taken/notes.txt": ""})
    before = sorted(folder.parent.rglob("*"))
    assert prime("plugin", "add", *words, folder=folder).code == code
    assert sorted(folder.parent.rglob("*")) == before


def test_tests_run_python_with_a_cache_that_outlasts_their_agent(folder: Path, tmp_path: Path) -> None:
    given = "at: 2026-03-02, given: {/extract: real, /python: real}, expect: {/extract: {outputs: {rows: 3}}}"
    write(folder, {**FILES, "jobs/load/a.test.yaml": f"version: 1\ntests: [{{name: loads, scope: job, {given}}}]\n"})
    done = prime("test", folder=folder, env={"XDG_CACHE_HOME": str(tmp_path / "caches")})
    assert done.code == 0, done
    assert len(list(tmp_path.glob("caches/prime/python/*/environments/*/ready"))) == 1
