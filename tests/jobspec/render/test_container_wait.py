"""A container's script is followed by a wait for its background processes."""

from __future__ import annotations

import subprocess
import sys

import pytest

from agent.jobspec.render.launch import launch
from tests.jobspec.json_jobs import bundle

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")


def entrypoint(script, **keys):
    config = {"IMAGE": "busybox", "COMMAND": script}
    return launch(
        bundle(task={"name": "container", "config": config}, **keys), "container", config, "docker"
    ).entrypoint


def start(tmp_path, script, **keys):
    """Start a script in a session of its own, as an engine does."""
    options = {"cwd": tmp_path, "stdout": subprocess.PIPE, "text": True, "start_new_session": True}
    return subprocess.Popen(entrypoint(script, **keys), env={"PATH": "/usr/bin:/bin", "COMMAND": script}, **options)


def test_a_script_that_starts_nothing_in_the_background_has_no_wrapper():
    assert len(entrypoint("a && b > log 2>&1")) < len(entrypoint("a &"))


@on_linux
@pytest.mark.parametrize("code", [0, 3])
def test_background_work_finishes_and_the_script_keeps_its_exit_code(tmp_path, code):
    with start(tmp_path, f"(sleep 0.3; touch loaded) & exit {code}") as task:
        assert (task.wait(), (tmp_path / "loaded").exists()) == (code, True)


@on_linux
@pytest.mark.system
@pytest.mark.parametrize(("allow", "code"), [([], 1), (["background_processes"], 0)])
def test_work_that_does_not_finish_fails_the_script_unless_that_is_allowed(tmp_path, allow, code):
    with start(tmp_path, "until [ -e over ]; do sleep 0.1; done &", allow=allow) as task:
        try:
            assert task.wait() == code
        finally:
            (tmp_path / "over").touch()


@on_linux
def test_a_stop_reaches_the_script(tmp_path):
    with start(tmp_path, "true & trap 'exit 7' TERM; sleep 0.2; echo ready; while :; do sleep 0.05; done") as task:
        task.stdout.readline()
        task.terminate()
        assert task.wait() == 7
