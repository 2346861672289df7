"""The shell of an edition, and the folder in which its scripts start."""

from __future__ import annotations

import pytest

from agent.jobspec.render.launch import launch
from tests.jobspec.editions.jobs import bundle, run, shell

EDITIONS = pytest.mark.parametrize("edition", [None, 2027])


def in_script(edition, text):
    return bundle(edition, task=shell(text)), "shell", {}


def beside_a_secret(edition, text):
    return bundle(edition, task=shell(text + "\n# {{ .secret.KEY }}")), "shell", {}


def in_asset(edition, text):
    return bundle(edition, task={"name": "shell"}, assets=["load.sh"]), "shell", {"load.sh": text}


def in_hook(edition, text):
    return bundle(edition, hooks=[shell(text, instance="after")]), "after", {}


PLACES = pytest.mark.parametrize("place", [in_script, beside_a_secret, in_asset, in_hook])


@EDITIONS
@PLACES
@pytest.mark.parametrize("failing", ["(exit 3)", "(exit 3) | cat"])
def test_a_failing_command_ends_the_script(tmp_path, edition, place, failing):
    done = run(tmp_path, *place(edition, f"echo first\n{failing}\necho second"))
    assert (done.returncode, done.stdout) == ((3, "first\n") if edition else (0, "first\nsecond\n"))


@PLACES
def test_a_script_that_names_its_interpreter_keeps_it(tmp_path, place):
    done = run(tmp_path, *place(2027, "#!/bin/sh\nfalse\necho second"))
    assert (done.returncode, done.stdout) == (0, "second\n")


@pytest.mark.parametrize(
    ("script", "code", "printed"),
    [
        ("[[ a == a ]] && echo -n abc", 0, "abc"),
        (r"echo 'a\tb'", 0, "a\\tb\n"),
        ("seq 1000000 | head -1", 141, "1\n"),
        ('echo "$(false)"', 0, "\n"),
        ("sh -c 'false; echo on'", 0, "on\n"),
        ('echo "$#"', 0, "0\n"),
    ],
)
def test_the_shell_is_bash_with_its_own_habits(tmp_path, script, code, printed):
    done = run(tmp_path, *in_script(2027, script))
    assert (done.returncode, done.stdout) == (code, printed)


@PLACES
def test_without_bash_a_script_fails_before_it_starts(tmp_path, place):
    done = run(tmp_path, *place(2027, "echo started"), PATH=str(tmp_path / "empty"))
    assert (done.returncode, done.stdout) == (127, "")
    assert "#!/bin/sh" in done.stderr


def test_a_script_that_renders_to_nothing_fails(tmp_path):
    assert run(tmp_path, *in_script(2027, "{{ if false }}echo{{ end }}")).returncode == 2


def test_sensors_and_containers_start_as_without_an_edition():
    keys = {
        "task": {"name": "container", "config": {"IMAGE": "etl", "COMMAND": "false; true"}},
        "dependencies": [{"command": {"name": "ready", "run": "false; true"}}],
    }
    config = {"IMAGE": "etl", "COMMAND": "false; true", "SCRIPT": "false; true"}
    for name, executor in (("container", "docker"), ("container", "process"), ("ready", "process")):
        old, new = (launch(bundle(edition, **keys), name, config, executor) for edition in (None, 2027))
        assert old == new


@EDITIONS
@PLACES
@pytest.mark.parametrize("first_line", ["", "#!/bin/sh\n"])
def test_a_script_starts_beside_its_files(tmp_path, edition, place, first_line):
    run(tmp_path, *place(edition, f"{first_line}touch written"))
    assert list(tmp_path.rglob("written")) == [tmp_path / ("in/written" if edition else "written")]


def test_a_shared_workdir_overrides_that(tmp_path):
    (tmp_path / "shared").mkdir()
    of = bundle(2027, workdir="shared", task=shell("touch written; false; touch later"))
    assert run(tmp_path / "job", of, WORKSPACE=str(tmp_path / "shared")).returncode == 1
    assert [path.name for path in (tmp_path / "shared").iterdir()] == ["written"]


@EDITIONS
def test_primes_env_and_secret_files_are_not_among_a_scripts_files(tmp_path, edition):
    of = bundle(edition, task=shell('ls -A "$JOB_DIR/in"; test -n "$KEY"'), secrets=["KEY"])
    done = run(tmp_path, of)
    assert (done.returncode, done.stdout.split()) == (0, [] if edition else [".env", ".secret"])
