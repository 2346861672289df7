"""The shell of a `shell` task, and the folder in which its scripts start."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.render.launch import launch
from agent.util.error_lines import last_line
from tests.jobspec.json_jobs import bundle, run, shell
from tests.jobspec.specs import plugin


def in_script(text):
    return bundle(task=shell(text)), "shell", {}


def beside_a_secret(text):
    return bundle(task=shell(text + "\n# {{ .secret.KEY }}")), "shell", {}


def in_asset(text):
    return bundle(task={"name": "shell"}, assets=["load.sh"]), "shell", {"load.sh": text}


def in_hook(text):
    return bundle(hooks=[shell(text, instance="after")]), "after", {}


PLACES = pytest.mark.parametrize("place", [in_script, beside_a_secret, in_asset, in_hook])


@PLACES
@pytest.mark.parametrize("failing", ["(exit 3)", "(exit 3) | cat"])
def test_a_failing_command_ends_the_script(tmp_path, place, failing):
    done = run(tmp_path, *place(f"echo first\n{failing}\necho second"))
    assert (done.returncode, done.stdout) == (3, "first\n")


@PLACES
@pytest.mark.parametrize(
    ("failing", "named"),
    [
        ("grep -q hidden /dev/null", "grep exited with code 1"),
        ("VALUE=$(echo hidden; exit 3)", "VALUE exited with code 3"),
        ("sh -c 'exit 3' hidden | cat", "codes 3 0"),
        ("set -E; load() { test -z hidden; }; load", "test exited with code 1"),
    ],
)
def test_a_silent_failure_gets_a_note_with_its_line_and_no_arguments(tmp_path, place, failing, named):
    [note] = run(tmp_path, *place(f"echo first\n{failing}\necho second")).stderr.splitlines()
    assert ("line 2:" in note, note.endswith(named), "hidden" in note) == (True, True, False)
    assert last_line(f"its own error\n{note}") == "its own error"


@PLACES
@pytest.mark.parametrize(
    ("script", "printed"),
    [
        ("false || true; if false; then :; fi; ! true", ""),
        ('set +e; false | true; echo "$? ${PIPESTATUS[*]}"; false last; echo "$_"', "1 1 0\nlast\n"),
        ('set -E; shopt -s inherit_errexit; echo "$(false; true)"', "\n"),
        ('echo "${BASH_ENV-unset}"; test ! -e /dev/fd/9', "unset\n"),
    ],
)
def test_a_script_that_goes_on_notices_nothing_of_that(tmp_path, place, script, printed):
    done = run(tmp_path, *place(f"{script}\ntrue"))
    assert (done.returncode, done.stdout, done.stderr) == (0, printed, "")


def test_a_script_keeps_its_own_bash_env(tmp_path):
    (tmp_path / "start.sh").write_text("echo started")
    done = run(tmp_path / "job", *in_script("true; true"), BASH_ENV=str(tmp_path / "start.sh"))
    assert done.stdout == "started\n"


@PLACES
def test_a_script_that_names_its_interpreter_keeps_it(tmp_path, place):
    done = run(tmp_path, *place("#!/bin/sh\nfalse\necho second"))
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
    done = run(tmp_path, *in_script(script))
    assert (done.returncode, done.stdout) == (code, printed)


@PLACES
def test_without_bash_a_script_fails_before_it_starts(tmp_path, place):
    done = run(tmp_path, *place("echo started"), PATH=str(tmp_path / "empty"))
    assert (done.returncode, done.stdout) == (127, "")
    assert "#!/bin/sh" in done.stderr


def test_a_script_that_renders_to_nothing_fails(tmp_path):
    assert run(tmp_path, *in_script("{{ if false }}echo{{ end }}")).returncode == 2


def test_sensors_and_containers_keep_sh_and_their_folder():
    keys = {
        "task": {"name": "container", "config": {"IMAGE": "etl", "COMMAND": "false; true"}},
        "dependencies": [{"command": {"name": "ready", "run": "false; true"}}],
    }
    config = {"IMAGE": "etl", "COMMAND": "false; true", "SCRIPT": "false; true"}
    for name, executor in (("container", "docker"), ("container", "process"), ("ready", "process")):
        start = launch(bundle(**keys), name, config, executor)
        command = " ".join(start.argv or start.entrypoint)
        assert ("/bin/sh" in command, "bash" in command, "cd " in command) == (True, False, False)


@PLACES
@pytest.mark.parametrize("first_line", ["", "#!/bin/sh\n"])
def test_a_script_starts_beside_its_files(tmp_path, place, first_line):
    run(tmp_path, *place(f"{first_line}touch written"))
    assert list(tmp_path.rglob("written")) == [tmp_path / "in/written"]


def test_a_shared_workdir_overrides_that(tmp_path):
    (tmp_path / "shared").mkdir()
    of = bundle(workdir="shared", task=shell("touch written; false; touch later"))
    assert run(tmp_path / "job", of, WORKSPACE=str(tmp_path / "shared")).returncode == 1
    assert [path.name for path in (tmp_path / "shared").iterdir()] == ["written"]


def test_primes_env_and_secret_files_are_not_among_a_scripts_files(tmp_path):
    of = bundle(task=shell('ls -A "$JOB_DIR/in"; test -n "$KEY"'), secrets=["KEY"])
    done = run(tmp_path, of)
    assert (done.returncode, done.stdout.split()) == (0, [])


def test_a_plugin_of_the_project_keeps_its_shell_folder_files_and_variables(tmp_path):
    script = 'false; echo "$PROJECT $NAMESPACE $JOB_NAME $START_DATE"; ls -A in'
    own = plugin(json.dumps({"name": "own", "plugintype": "task", "image": "own", "entrypoint": script}))
    done = run(tmp_path, bundle(task={"name": "own"}, plugins={"own": own}))
    assert (done.returncode, done.stdout.split()) == (0, ["shop", "main", "job", "2022-07-05", ".env", ".secret"])
