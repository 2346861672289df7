"""Commands on Windows, which is simulated by removing what Python lacks there, and on unusual Linux systems."""

from __future__ import annotations

import hashlib
import json
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from executors.docker_engine.docker_context import adopt_context
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM
from tests.framework.old_kernel import old_kernel

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover]

WINDOWS = """
import asyncio, getpass, os, pathlib, select, shutil, socket, subprocess, sys, tempfile  # they look at the real system
sys.modules.update(dict.fromkeys(("fcntl", "resource", "pwd", "grp", "termios")))
os.environ["USER"] = "me"
shutil._rmtree_impl = shutil._rmtree_unsafe
del select.epoll, socket.AF_UNIX
for name in "fdatasync O_PATH O_CLOEXEC O_NONBLOCK O_DIRECTORY O_NOFOLLOW geteuid getuid fchmod".split():
    delattr(os, name)
"""
COMMANDS = """
import json, sys
from click.testing import CliRunner
from agent.cli.main import cli
done = {line: CliRunner().invoke(cli, line.split(), catch_exceptions=False) for line in sys.argv[1:]}
print(json.dumps({line: (one.exit_code, one.output) for line, one in done.items()}))
"""
OFFLINE = [
    "init",
    "init --with python",
    "schema",
    "job validate",
    "job compile hello --at 2026-01-05",
    "test --level render",
]
WITH_AGENT = ["dev --http 127.0.0.1:9200", "test", "agent start"]


def on(system: str, folder: Path, *lines: str) -> dict[str, tuple[int, str]]:
    """The exit code and the output of each command. A traceback fails the test."""
    done = subprocess.run(
        [sys.executable, "-c", system + COMMANDS, *lines], cwd=folder, capture_output=True, check=False
    )
    assert done.returncode == 0, done.stderr.decode()
    return {line: (code, text) for line, (code, text) in json.loads(done.stdout.splitlines()[-1]).items()}


def test_tests_run_in_plain_mode_on_a_linux_that_refuses_a_call_of_the_supervisor(tmp_path: Path) -> None:
    assert prime("init", "--ci", "none", folder=tmp_path).code == 0
    done = subprocess.run([*PROGRAM, "test"], cwd=tmp_path, capture_output=True, check=False, preexec_fn=old_kernel)
    assert (done.returncode, b"pidfd_open" in done.stderr) == (0, True), done.stdout + done.stderr


def test_on_windows_each_command_works_or_names_wsl(tmp_path: Path) -> None:
    others = [*WITH_AGENT, "job apply", "job exec hello", "context list", "cluster key new --out key"]
    done = on(WINDOWS, tmp_path, *OFFLINE, *others)
    assert {line: (code, "WSL 2" in text) for line, (code, text) in done.items() if code} == dict.fromkeys(
        others, (2, True)
    )


def test_tasks_run_under_the_limit_of_a_desktop_with_the_programs_of_the_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert prime("init", "--ci", "none", folder=tmp_path).code == 0
    job, program = tmp_path / "prime.yaml", tmp_path / "bin/greet"
    job.write_text(job.read_text().replace('echo "hello', 'greet "'))
    program.parent.mkdir()
    program.write_text('#!/bin/sh\necho "$UV_GREETING,$1"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", "bin")
    monkeypatch.setenv("UV_GREETING", "hello")
    done = subprocess.run(
        [*PROGRAM, "test"],
        cwd=tmp_path,
        capture_output=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_RTTIME, (200_000, 200_000)),
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("given", "host"),
    [
        ({}, "unix:///run/user/1000/docker.sock"),
        ({"DOCKER_HOST": "unix:///mine"}, "unix:///mine"),
        ({"DOCKER_CONTEXT": "default"}, None),
        ({"DOCKER_CONTEXT": "remote"}, None),
    ],
)
def test_the_engine_is_that_of_the_current_docker_context(
    given: dict[str, str], host: str | None, tmp_path: Path
) -> None:
    for name, url in (("rootless", "unix:///run/user/1000/docker.sock"), ("remote", "ssh://other")):
        meta = tmp_path / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest() / "meta.json"
        meta.parent.mkdir(parents=True)
        meta.write_text(json.dumps({"Name": name, "Endpoints": {"docker": {"Host": url}}}))
    (tmp_path / "config.json").write_text('{"currentContext": "rootless"}')
    environment = {"DOCKER_CONFIG": str(tmp_path), **given}
    adopt_context(environment)
    assert environment.get("DOCKER_HOST") == host
