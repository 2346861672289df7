"""The CLI and the Python client with agents of earlier releases."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import prime as package
from agent.client.client import Client, Refused
from agent.runtable import levels
from tests.cli.project import prime
from tests.cli.server import Answer, Request, serving
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.cluster import Cluster, Member
from tests.framework.waiting import until
from tests.releases.installations import EARLIER, Installation, unpack_earlier

TOO_OLD = "de1a05d6"  # 0.29.0


def of_agent(document: object, status: int = 200, version: str = "") -> Answer:
    """Return an agent's response. version: for the header, which agents before 0.31.0 do not send."""

    def respond(request: Request) -> None:
        data = json.dumps(document).encode()
        request.send_response(status)
        request.send_header("X-Request-Id", "1")
        request.send_header("Content-Length", str(len(data)))
        if version:
            request.send_header("Prime-Version", version)
        request.end_headers()
        request.wfile.write(data)

    return respond


def cluster_with(version: str) -> Answer:
    agents = [{"id": "other", "version": "0.1.0"}, {"id": "a1", "version": version}]
    return of_agent({"meta": {"agent": "a1"}, "agents": agents})


def code_of(kind: str, url: str, method: str, times: int = 1) -> str:
    """Send requests with the CLI's client or the Python client. Return the code of the error, or ""."""
    cli = Client([url])
    python = package.Client("p", url)
    try:
        for _ in range(times):
            if kind == "python":
                python.request("runs", method=method)
            else:
                (cli.get if method == "GET" else cli.post)(("runs",))
    except (Refused, package.RequestFailed) as error:
        return error.code
    return ""


FORBIDDEN = of_agent({"code": "not_allowed", "detail": "no"}, 403)
INVALID = of_agent({"code": "invalid", "detail": "unknown field"}, 400)


@pytest.mark.parametrize("kind", ["cli", "python"])
@pytest.mark.parametrize(
    ("method", "responses", "code"),
    [
        pytest.param("GET", [of_agent({}, version="0.31.0")], "", id="a current agent is not asked"),
        pytest.param("GET", [of_agent({}), cluster_with("0.30.0")], "", id="the previous release"),
        pytest.param("GET", [of_agent({}), cluster_with("0.29.0")], "agent_too_old", id="a read"),
        pytest.param("GET", [of_agent({}), cluster_with("0.4.0")], "agent_too_old", id="versions are numbers"),
        pytest.param("GET", [of_agent({}), FORBIDDEN], "", id="an unknown version"),
        pytest.param("POST", [INVALID, cluster_with("0.29.0")], "agent_too_old", id="a refused change"),
        pytest.param("POST", [INVALID, cluster_with("0.30.0")], "invalid", id="another refusal stays"),
        pytest.param("POST", [of_agent({})], "", id="a change that took effect"),
    ],
)
def test_only_an_agent_before_0_30_is_too_old(kind: str, method: str, responses: list[Answer], code: str) -> None:
    with serving(*responses) as server:
        assert code_of(kind, server.url, method) == code
    assert len(server.asked) == len(responses)


@pytest.mark.parametrize("kind", ["cli", "python"])
def test_an_agent_is_asked_for_its_version_once(kind: str) -> None:
    with serving(of_agent({}), cluster_with("0.30.0"), of_agent({})) as server:
        assert code_of(kind, server.url, "GET", times=2) == ""
    assert len(server.asked) == 3


@contextmanager
def agent_of(commit: str, folder: Path) -> Iterator[AgentProcess]:
    (folder / "release").mkdir()
    agent = AgentProcess(folder / "data", "--executors", "process")
    agent.prefix = Installation(unpack_earlier(folder / "release", commit)).prefix()
    agent.start()
    try:
        yield agent
    finally:
        agent.stop()
        agent.leave()


def write_project(folder: Path) -> Path:
    root = folder / "project"
    root.mkdir()
    (root / "prime.yaml").write_text("project: p\njobs:\n  hello: {run: echo hello}\n")
    return root


@pytest.mark.system
@pytest.mark.e2e
def test_an_old_agent_gets_one_error_but_can_be_drained_and_saved(tmp_path: Path) -> None:
    root = write_project(tmp_path)
    with agent_of(TOO_OLD, tmp_path) as agent:
        for command in ("job apply", "job list", "run list", "problems --check", "job run hello"):
            answer = prime("--host", agent.url, *command.split(), folder=root)
            errors = [line for line in answer.err.splitlines() if not line.endswith("still waiting")]
            assert (answer.code, answer.out, len(errors)) == (4, "", 1), answer.err
            assert "0.29.0" in answer.err
            assert "(agent_too_old)" in answer.err
        with pytest.raises(package.RequestFailed) as failed:
            package.Client("p", agent.url).runs("hello")
        assert failed.value.code == "agent_too_old"

        name = agent.client().get(("cluster",))["meta"]["agent"]
        for command in ("cluster status", "cluster snapshot save saved.snapshot", f"cluster drain {name} --wait"):
            answer = prime("--host", agent.url, *command.split(), folder=root)
            assert answer.code == 0, answer.err


@pytest.mark.system
@pytest.mark.e2e
def test_the_previous_release_gets_inline_jobs_but_no_keyword_that_it_would_ignore(tmp_path: Path) -> None:
    root = write_project(tmp_path)
    with (root / "prime.yaml").open("a") as file:
        file.write(
            "  load: {run: x, cron: '@yearly', start: 2026-01-01, window: 1d, timezone: CET, notify: 'slack://#a'}\n"
        )
        file.write("  report: {after: load, steps: {one: {run: x, retries: 1}}}\n")
    with agent_of("5bb61477", tmp_path) as agent:
        assert prime("--host", agent.url, "job", "apply", folder=root).code == 0
        assert "location: CET" in prime("--host", agent.url, "job", "show", "report", folder=root).out
        for keyword in ("notify: 'slack://#a'", "window: 1d", "retries: 1"):
            (root / "this.yaml").write_text(keyword)
            answer = prime("--host", agent.url, "job", "apply", folder=root)
            assert (answer.code, "this.yaml:1" in answer.err) == (4, True), answer.err


@pytest.mark.system
@pytest.mark.e2e
def test_a_job_does_not_get_new_defaults_unasked_through_the_previous_release(tmp_path: Path) -> None:
    root = write_project(tmp_path)
    (root / "prime.yaml").write_text("edition: 2027\nproject: p\njobs:\n  each: {run: echo, for_each: [4.0]}\n")
    route = ("projects", "p", "jobs", "each")
    with agent_of("5bb61477", tmp_path) as agent:
        apply = ("--host", agent.url, "job", "apply")
        subprocess.run([*agent.prefix, *PROGRAM, *apply], cwd=root, check=True)
        stored = agent.client().get(route)["yaml"]  # its item is 4
        answer = prime(*apply, folder=root)
        assert (answer.code, "--accept-defaults" in answer.err) == (4, True), answer.err
        assert agent.client().get(route)["yaml"] == stored

        assert prime(*apply, "--accept-defaults", folder=root).code == 0
        assert agent.client().get(route)["yaml"] != stored
        with (root / "prime.yaml").open("a") as file:
            file.write("  added: {run: echo}\n")
        assert prime(*apply, "--force", folder=root).code == 0


@pytest.mark.system
@pytest.mark.e2e
def test_a_cluster_with_an_old_agent_names_it_until_it_is_upgraded(tmp_path: Path) -> None:
    root = write_project(tmp_path)
    (tmp_path / "release").mkdir()
    three = Cluster(tmp_path)
    prefix = Installation(unpack_earlier(tmp_path / "release", TOO_OLD)).prefix()
    first, second, last = three.members
    for member in three.members:
        member.prefix = prefix

    def upgrade(member: Member) -> None:
        member.stop()
        member.prefix = []
        member.start()

    try:
        three.start()
        upgrade(first)
        upgrade(second)
        answer = prime("--host", first.url, "job", "apply", folder=root)
        assert (answer.code, answer.err.count("\n")) == (4, 1), answer.err
        assert f"{last.id} (0.29.0)" in answer.err

        upgrade(last)
        until(lambda: first.cluster()["level"] == levels.NEWEST, "the level of this release")
        for command in ("job apply", "job run hello --wait"):
            answer = prime("--host", first.url, *command.split(), folder=root)
            assert answer.code == 0, answer.err
    finally:
        three.stop()


@pytest.mark.system
@pytest.mark.e2e
def test_the_cli_works_with_an_agent_of_the_previous_release(tmp_path: Path) -> None:
    root = write_project(tmp_path)
    commands = ("job apply", "job plan", "job run hello --wait", "job list", "job show hello", "run list")
    with agent_of(EARLIER, tmp_path) as agent:
        for command in (*commands, "run show hello", "problems --strict", "cluster status", "cluster limits"):
            answer = prime("--host", agent.url, *command.split(), folder=root)
            assert answer.code == 0, (command, answer.err)
        assert [run["state"] for run in package.Client("p", agent.url).runs("hello")] == ["success"]
