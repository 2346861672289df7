"""P8: a secret is where its task is, and nowhere else. One is planted, used, and looked for everywhere; over TLS."""

from __future__ import annotations

import base64
import getpass
import hashlib
import json
import os
import pwd
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from agent.client.client import Client, Refused, path
from agent.security import token_file
from agent.service.auth.tokens import new_token
from executors import procfs
from executors.privileges import look_up
from tests.e2e import python_jobs
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.framework import certificates
from tests.framework.blobs import readable

CANARY = "canary\"'9q3z'\"7c21"  # quoted in another way by whoever writes it down
WORKER = "nobody" if os.geteuid() == 0 else ""  # "": the agent's own user
SEEN = (CANARY.encode(), b"9q3z", CANARY.encode().hex().encode())
USE = """
id -un
printf %s "$PASSWORD" | sha256sum | cut -c 1-64
test "$(cat query.sql)" = "select $PASSWORD"
touch ../out/used
while [ ! -e ../out/go ]; do sleep 0.2; done
"""
NOTIFY = """
behavior:
  retry: {count: 0}
  webhook:
    - on: job_success
      endpoints: [{url: "http://127.0.0.1:1/{{ .secret.CANARY }}", headers: {Authorization: "{{ .secret.CANARY }}"}}]
"""


def told_in(data: bytes) -> bool:
    """Whether the secret can be read there."""
    return any(one in data for one in SEEN)


def files_telling(root: Path) -> list[str]:
    """Files below it with the secret."""
    found = [one for one in root.rglob("*") if one.is_file() and not one.is_symlink()]
    return [str(one.relative_to(root)) for one in found if told_in(readable(one))]


def arguments_of(agent: AgentProcess) -> Iterator[bytes]:
    """Those of the agent, and of all that it has started."""
    for pid in (agent.pid, *procfs.descendants(agent.pid)):
        with suppress(FileNotFoundError, ProcessLookupError):  # the task's `sleep` has ended meanwhile
            yield Path(f"/proc/{pid}/cmdline").read_bytes()


@pytest.fixture(scope="module")
def folder() -> Iterator[Path]:
    """Where the agent's data and its certificate are; its work can get there, unlike to pytest's own."""
    with TemporaryDirectory(prefix="prime-test-") as name:
        Path(name).chmod(0o711)
        yield Path(name)


@pytest.fixture(scope="module")
def agent(folder: Path) -> Iterator[AgentProcess]:
    """It answers over TLS, and the tests' own client trusts it as it would the system's authorities."""
    certificate, key = certificates.make(folder)
    tls = ("--tls-cert", str(certificate), "--tls-key", str(key))
    own = ("--run-as", WORKER, "--bootstrap-token", str(folder / "token"))
    one = AgentProcess(folder / "a", "--executors", "process", "--log-level", "debug", *own, *tls)
    one.token = new_token()
    token_file.create(folder / "token", one.token)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", str(certificate))
        one.start()
        yield one
        one.leave()


def test_python_tasks_of_another_user_have_a_cache_of_their_own(agent: AgentProcess, tmp_path: Path) -> None:
    uid = pwd.getpwnam(WORKER).pw_uid if WORKER else os.geteuid()
    if WORKER and not all(map(look_up(WORKER).passes, Path(sys.executable).parents)):
        pytest.skip(f"the user {WORKER} cannot reach the uv of this clone")
    python_jobs.check_run(agent, tmp_path, "process")
    (cache,) = (agent.data_dir / "python-cache").iterdir()
    assert (cache.stat().st_uid, cache.stat().st_mode & 0o777) == (uid, 0o700)
    assert len(list(cache.glob("environments/*/ready"))) == 2


def test_a_secret_is_told_to_its_task_and_to_nobody_else(agent: AgentProcess) -> None:
    client = agent.client()
    client.put(path("projects", "p"), {})
    client.put(path("projects", "p", "secrets", "CANARY"), {"value": CANARY})
    config = '    PASSWORD: "{{ .secret.CANARY }}"\n'
    assets = {"query.sql": base64.b64encode(b"select {{ .secret.CANARY }}").decode()}
    text = (
        "version: 2\nname: uses\nowner: tests" + NOTIFY + "task:\n  name: shell\n"
        f"  config:\n{config}    SCRIPT: {json.dumps(USE)}\n"
    )
    specs = [{"path": "uses/job.yaml", "yaml": text, "assets": assets}]
    wrong = text.replace("name: uses", "name: wrong").replace(config, '    PASSWORD: "{{ atoi .secret.CANARY }}"\n')
    client.post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs})
    run_id = agent.submit("uses")
    attempt = agent.data_dir / "attempts" / run_id / "shell" / "1"
    agent.wait_state(run_id, "shell", ["running", "failed"])
    while not (attempt / "out" / "used").exists():
        assert agent.run(run_id)["state"] in ("queued", "running"), agent.output(run_id)
    told = list(arguments_of(agent))
    assert len(told) > 2, "the agent, the supervisor and the task at least"
    assert not any(map(told_in, told)), "arguments, which every user of the host can read"
    own = {f"attempts/{run_id}/shell/1/in/query.sql"}
    assert set(files_telling(agent.data_dir)) == own, "what the task itself is to read"
    (attempt / "out" / "go").touch()
    assert agent.wait_final(run_id)["state"] == "success", agent.output(run_id)
    worker, digest = agent.output(run_id).decode().split()
    assert (worker, digest) == (WORKER or getpass.getuser(), hashlib.sha256(CANARY.encode()).hexdigest())

    refusals = []
    try:
        client.post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": [{"path": "w", "yaml": wrong}]})
        refusals.append(agent.wait_final(agent.submit("wrong")))
    except Refused as refused:
        refusals.append({"detail": refused.detail, "problems": refused.problems})
    answers = [answer_to(client, one) for one in everything_asked(client.get("/openapi.json"), run_id)]
    assert len(answers) > 20
    assert not any(map(told_in, [*answers, json.dumps(refusals).encode()]))
    assert files_telling(agent.data_dir) == []
    assert not told_in(agent.log.read_bytes())


def answer_to(client: Client, asked: str) -> bytes:
    """All that is answered, if it is a refusal as well."""
    try:
        return b"".join(client.text(asked))
    except Refused as refused:
        return json.dumps([refused.detail, *refused.problems]).encode()


def everything_asked(document: dict[str, Any], run_id: str) -> Iterator[str]:
    """Each path of the HTTP face that only reads and that can be asked of this run, with what it takes."""
    names = {"run": run_id, "project": "p", "namespace": "n", "job": "uses", "instance": "shell"}
    for template, methods in document["paths"].items():
        wanted = {one["name"] for one in methods.get("get", {}).get("parameters", ()) if one["in"] == "path"}
        if "get" in methods and wanted <= names.keys() and template != "/api/v1/changes":  # which never ends
            yield template.format(**names) + ("?history=true" if template.endswith("snapshot") else "")


def test_the_command_line_trusts_whom_it_is_told_to(agent: AgentProcess, folder: Path) -> None:
    certificate = folder / "agent.pem"
    environment = {name: value for name, value in os.environ.items() if name != "SSL_CERT_FILE"}

    def status(*options: str, **more: str) -> subprocess.CompletedProcess[str]:
        command = [*PROGRAM, "--host", agent.url, *options, "cluster", "status"]
        return subprocess.run(
            command,
            env=environment | {"PRIME_TOKEN": agent.token} | more,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    trusted = status("--ca", str(certificate))
    assert (trusted.returncode, agent.url in trusted.stdout) == (0, True), trusted.stderr
    assert agent.url.startswith("https://")
    assert status(PRIME_CA=str(certificate)).returncode == 0
    unknown = status()
    assert unknown.returncode == 3
    assert "--ca" in unknown.stderr
    assert status("--ca", str(folder / "none.pem")).returncode == 2
