"""Tasks that run as local processes, with the real executor."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import os
import shutil
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from executors import log_segments
from executors.base import AttemptSpec, LogLine, Started, Stream
from executors.process import ProcessExecutor
from executors.process_state import EXIT, RECORD
from tests.api.harness import AGENT, Prime, in_loop, prime
from tests.framework.logs import follow
from tests.framework.masks import PEM, TOKEN
from tests.framework.waiting import async_until
from tests.worker.fixtures import kill, message_of, shown, start

pytestmark = pytest.mark.system


PRINTS = f"exec {sys.executable} -c 'import time; print(1); time.sleep(60)'"


@asynccontextmanager
async def local_agent(root: Path) -> AsyncIterator[Prime]:
    """An agent that runs local processes."""
    async with prime(root) as agent, ProcessExecutor(root / "attempts") as executor:
        await kill(agent)
        start(agent, executor)
        row = replace(agent.replica.table.rows.agents[AGENT], executors=(executor.kind,))
        await agent.replica.propose(c.AgentUp(agent.replica.clock_ms(), row))
        yield agent


async def submit(agent: Prime, script: str, keys: dict[str, Any] | None = None, **config: str) -> Any:
    """Apply a job that runs a script, and start a run of it."""
    task = {"name": "shell", "executor": "process", "config": {"SCRIPT": script, **config}}
    spec = {"version": 2, "name": "hello", "owner": "someone", "task": task, **(keys or {})}
    sent = {"specs": [{"path": "job.yaml", "yaml": json.dumps(spec)}]}
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
    return await agent.submit()


@in_loop
async def test_output_of_a_python_program_is_seen_while_it_runs(tmp_path: Path) -> None:
    async with local_agent(tmp_path) as agent:
        run = await submit(agent, PRINTS)
        async with aclosing(follow(agent.logs, run["id"], "shell", 1, ended=lambda: False)) as output:
            assert getattr(await anext(output), "data", None) == b"1"
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel")
        assert (await agent.ended(run["id"]))["state"] == "cancelled"


@pytest.mark.parametrize(
    ("code", "on_agent_lost", "attempts"),
    [
        (1, "rerun", [(1, "failed", "agent_lost"), (2, "failed", "exit_code"), (3, "success", None)]),
        (1, "fail", [(1, "failed", "agent_lost")]),
        (0, "rerun", [(1, "failed", "executor_error")]),
    ],
)
@in_loop
async def test_p13_a_shutdown_uses_up_no_retry_and_work_that_may_have_finished_gets_none(
    tmp_path: Path, code: int, on_agent_lost: str, attempts: list[tuple[int, str, str | None]]
) -> None:
    script = f"""trap 'exit {code}' TERM; echo ready
    while [ $PRIME_ATTEMPT = 1 ]; do sleep 0.05 & wait; done
    [ $PRIME_ATTEMPT = 3 ]"""
    behavior = {"on_agent_lost": on_agent_lost, "retry": {"count": 1, "delay": "1ms"}}
    task = {"name": "shell", "executor": "process", "config": {"SCRIPT": script}}
    spec = {"version": 3, "name": "hello", "owner": "someone", "task": task, "behavior": behavior}
    async with local_agent(tmp_path) as agent:
        sent = {"specs": [{"path": "job.yaml", "yaml": json.dumps(spec)}]}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
        run = await agent.submit()
        async with aclosing(follow(agent.logs, run["id"], "shell", 1, ended=lambda: False)) as output:
            await anext(output)
        await kill(agent)
        (record,) = (tmp_path / "attempts-state").glob(f"*/{RECORD}")
        os.kill(json.loads(record.read_text())["pid"], signal.SIGTERM)
        await async_until(record.with_name(EXIT).exists)
        async with ProcessExecutor(tmp_path / "attempts") as executor:
            start(agent, executor, boot_id="the next boot")
            assert shown(await agent.ended(run["id"])) == attempts


LEAKS = """
printf 'token %.6s' "$TOKEN"; echo other >&2
until [ -e ../out/go ]; do sleep 0.2; done
echo "${TOKEN#??????}"
printf '%s\\n' "$KEY" | sed 's/$/\\r/' >&2
printf 'cut %.9s' "$TOKEN"
"""


@in_loop
async def test_a_supervisor_masks_secrets_without_its_agent_and_holds_back_only_their_beginning(tmp_path: Path) -> None:
    async with local_agent(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        for name, value in {"TOKEN": TOKEN, "KEY": PEM}.items():
            await agent.ok("PUT", f"/api/v1/projects/p/secrets/{name}", {"value": value})
        run = await submit(agent, LEAKS, TOKEN="{{ .secret.TOKEN }}", KEY="{{ .secret.KEY }}")

        def text(stream: Stream) -> bytes:
            lines = log_segments.read(agent.logs.directory(run["id"], "shell", 1), stream=stream)
            return b"".join(one.data + b"\n" * (not one.partial) for one in lines if isinstance(one, LogLine))

        await async_until(lambda: text(Stream.STDOUT))
        assert text(Stream.STDOUT) == b"token "
        await kill(agent)
        (tmp_path / "attempts" / run["id"] / "shell/1/out/go").touch()
        await async_until(lambda: text(Stream.STDOUT) == b"token ***\ncut ***")
        async with ProcessExecutor(tmp_path / "attempts") as executor:
            start(agent, executor)
            assert shown(await agent.ended(run["id"])) == [(1, "success", None)]
        assert text(Stream.STDERR) == b"other\n" + b"***\r\n" * 4


LEAKY_JOB = """
version: 3
name: hello
owner: someone
dependencies: [{command: {name: ready, run: "echo {{ .secret.TOKEN }}"}}]
task: {name: shell, executor: process, for_each: {values: [a]}, config: {SCRIPT: "echo {{ .secret.TOKEN }}"}}
"""


@in_loop
async def test_a_secret_from_elsewhere_is_masked_for_a_sensor_and_an_item(tmp_path: Path) -> None:
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    (tmp_path / "secrets.toml").write_text(f"[p]\nTOKEN = {{file = '{tmp_path}/token'}}\n")
    async with local_agent(tmp_path) as agent:
        agent.service.context.renderer.external.path = tmp_path / "secrets.toml"
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": LEAKY_JOB}]})
        submitted = await agent.submit(sent={"check_dependencies": True})
        run = await agent.ended(submitted["id"])
        logs = [log_segments.read(agent.logs.directory(run["id"], one["name"], 1)) for one in run["instances"]]
        assert [line.data for log in logs for line in log if isinstance(line, LogLine)] == [b"***"] * 2


@pytest.mark.parametrize("script", ['echo "{{ .secret.TOKEN }}"', "echo {{ .params.name }}"])
@in_loop
async def test_a_value_that_the_shell_would_change_fails_its_task_without_a_retry(tmp_path: Path, script: str) -> None:
    (tmp_path / "token").write_text("Xy7$kq2mPz9")
    (tmp_path / "secrets.toml").write_text(f"[p]\nTOKEN = {{file = '{tmp_path}/token'}}\n")
    job = f"{{version: 3, name: hello, owner: me, retries: 2, params: {{name: {{}}}}, run: '{script}'}}"
    async with local_agent(tmp_path) as agent:
        agent.service.context.renderer.external.path = tmp_path / "secrets.toml"
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j", "yaml": job}]})
        run = await agent.ended((await agent.submit(sent={"params": {"name": "Acme Corp"}}))["id"])
        assert (run["state"], shown(run)) == ("failed", [(1, "failed", "executor_error")])
        assert "changed_value" in str(run)
        assert "kq2" not in str(run)


@pytest.mark.parametrize(("config", "value"), [({}, "1"), ({"PYTHONUNBUFFERED": ""}, "")])
@in_loop
async def test_a_job_decides_whether_python_buffers_its_output(
    tmp_path: Path, config: dict[str, str], value: str
) -> None:
    async with local_agent(tmp_path) as agent:
        run = await submit(agent, f'test "$PYTHONUNBUFFERED" = "{value}"', **config)
        assert shown(await agent.ended(run["id"])) == [(1, "success", None)]


PLUGIN = "name: load\nplugintype: task\nimage: example/load:7\n{program}\n"


@pytest.mark.parametrize(
    "program", ["command: [load-orders, --all]", "entrypoint: {shell: /bin/sh, script: load-orders --all}"]
)
@in_loop
async def test_a_program_that_is_missing_without_its_image_is_explained(tmp_path: Path, program: str) -> None:
    async with local_agent(tmp_path) as agent:
        agent.service.runs._context = dataclasses.replace(agent.service.context, fallback={"docker": "process"})
        sent = {"plugins": [{"path": "load.yaml", "yaml": PLUGIN.format(program=program)}]}
        await agent.ok("POST", "/api/v1/projects/p/plugins", sent)
        for executor, explained in (("docker", True), ("process", False)):
            task = {"name": "load", "executor": executor}
            spec = {"version": 2, "name": "hello", "owner": "me", "task": task, "behavior": {"retry": {"count": 0}}}
            sent = {"specs": [{"path": "job.yaml", "yaml": json.dumps(spec)}]}
            await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
            message = message_of(await agent.ended((await agent.submit())["id"]))
            assert ("without its image example/load:7" in message) == explained, message


SPAWNS = "from multiprocessing import resource_tracker; resource_tracker.ensure_running()"
ENDLESS = "while :; do sleep 0.1; done &"


@pytest.mark.parametrize(
    ("script", "allow", "state", "facts"),
    [
        (f"setsid sleep 4711 & tail -f /dev/null | cat & {sys.executable} -c '{SPAWNS}'", [], "success", set()),
        ("(trap 'sleep 0.3; exit 143' TERM; while :; do sleep 0.1; done) & sleep 0.3; kill $!", [], "success", set()),
        ("(sleep 3; exit 3) &", [], "failed", {"failed_processes"}),
        ("(sleep 3; exit 3) &", ["background_processes"], "success", {"failed_processes"}),
        (ENDLESS, [], "failed", {"killed_processes"}),
    ],
)
@in_loop
async def test_background_work_must_finish(
    tmp_path: Path, script: str, allow: list[str], state: str, facts: set[str]
) -> None:
    async with local_agent(tmp_path) as agent:
        ended = await agent.ended((await submit(agent, script, {"allow": allow}))["id"])
        (attempt,) = ended["instances"][0]["attempts"]
        assert (ended["state"], {fact for fact in attempt["facts"] if fact.endswith("_processes")}) == (state, facts)


@pytest.mark.parametrize("code", [0, 3])
@in_loop
async def test_output_that_goes_through_tee_is_complete(tmp_path: Path, code: int) -> None:
    async with local_agent(tmp_path) as agent:
        script = f"exec > >(sleep 0.5; tee {tmp_path}/copy); sleep 4711 & echo last words; exit {code}"
        ended = await agent.ended((await submit(agent, script))["id"])
        assert (ended["state"] == "success", (tmp_path / "copy").read_text()) == (code == 0, "last words\n")
        lines = log_segments.read(agent.logs.directory(ended["id"], "shell", 1))
        assert b"last words" in [line.data for line in lines if isinstance(line, LogLine)]


@pytest.mark.parametrize(("allow", "state"), [([], "failed"), (["masked_artifacts"], "success")])
@in_loop
async def test_an_artifact_with_a_secret_is_rewritten_only_on_request(
    tmp_path: Path, allow: list[str], state: str
) -> None:
    async with local_agent(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await agent.ok("PUT", "/api/v1/projects/p/secrets/REGION", {"value": "us-east-1"})
        keys = {"secrets": ["REGION"], "artifacts": ["costs.*"], "allow": allow, "retries": 1}
        ended = await agent.ended((await submit(agent, 'echo "$REGION,120" | tee costs.csv costs.log', keys))["id"])
        assert (ended["state"], len(ended["instances"][0]["attempts"])) == (state, 1)
        assert ("REGION" in message_of(ended), "us-east-1" in json.dumps(ended)) == (not allow, False)
        assert "deleted_files" not in ended["instances"][0]["attempts"][0]["facts"]
        originals = [file.read_text() for file in tmp_path.glob("withheld/*/*")]
        assert originals == ([] if allow else ["us-east-1,120\n"])


EXACT = """
version: 3
name: hello
owner: someone
params: {id: {type: integer}, size: {type: number}}
task:
  name: shell
  for_each: {values: "{{ .tasks.list.outputs.ids }}"}
  config:
    SCRIPT: |
      #!/usr/bin/env bash
      [[ $PRIME_INSTANCE == shell.? ]] && echo "$PRIME_INSTANCE {{ .item }}" >> "FILE"
      echo '{"id": {{ .item }} }' > $JOB_DIR/out/outputs.json
hooks:
  - name: shell
    instance: list
    hooktype: pre
    config:
      SCRIPT: |
        echo '{"ids": [{{ .params.id }}, {{ .params.size }}]}' > $JOB_DIR/out/outputs.json
  - name: shell
    instance: sum
    config:
      RESULTS: "{{ range .tasks.shell.results }}{{ .item }}={{ .outputs.id }} {{ end }}"
      SCRIPT: echo $PRIME_INSTANCE $INSTANCE_NAME $RESULTS >> "FILE"
"""


@in_loop
async def test_long_integers_pass_through_params_outputs_items_and_results_to_named_instances(tmp_path: Path) -> None:
    first, second, file = 2**64 + 1, -(2**70) - 1, tmp_path / "got"
    async with local_agent(tmp_path) as agent:
        sent = {"specs": [{"path": "job.yaml", "yaml": EXACT.replace("FILE", str(file))}]}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
        run = await agent.submit(sent={"params": {"id": first, "size": str(second)}})
        assert (await agent.ended(run["id"]))["state"] == "success"
        shown_run = await agent.ok("GET", f"/api/v1/runs/{run['id']}")
        outputs = await agent.ok("GET", f"/api/v1/runs/{run['id']}/outputs?instance=list")
    assert sorted(file.read_text().splitlines()) == [
        f"shell.0 {first}",
        f"shell.1 {second}",
        f"sum shell {first}={first} {second}={second}",
    ]
    assert shown_run["params"] == {"id": first, "size": second}
    assert [one["item"] for one in shown_run["run"]["instances"] if one["item_of"]] == [first, second]
    assert outputs["outputs"][0]["outputs"] == {"ids": [first, second]}


class Unanswered(ProcessExecutor):
    """Runs a task to its end, and never reports its start."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.ended: asyncio.Future[Path] = asyncio.get_running_loop().create_future()

    async def start(self, spec: AttemptSpec) -> Started:
        await super().start(spec)
        await self.wait(spec.name, spec.directory)
        self.ended.set_result(self.state(spec.name))
        return await asyncio.Future()


@pytest.mark.parametrize("lost", ["nothing", "folder", RECORD, EXIT])
@in_loop
async def test_p3_a_task_whose_files_a_power_cut_has_taken_may_have_run(tmp_path: Path, lost: str) -> None:
    async with local_agent(tmp_path) as agent, Unanswered(tmp_path / "attempts") as executor:
        await kill(agent)
        start(agent, executor)
        task = {"name": "shell", "executor": "process", "config": {"SCRIPT": f"echo >> {tmp_path}/ran"}}
        spec = {"version": 2, "name": "hello", "owner": "me", "task": task, "behavior": {"on_agent_lost": "fail"}}
        sent = {"specs": [{"path": "job.yaml", "yaml": json.dumps(spec)}]}
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", sent)
        run = await agent.submit()
        state = await executor.ended
        await kill(agent)
        if lost == "folder":
            shutil.rmtree(state)
        elif lost != "nothing":
            (state / lost).write_bytes(b"")
        start(agent, executor, boot_id="another boot")
        expected = (1, "success", None) if lost == "nothing" else (1, "failed", "agent_lost")
        assert shown(await agent.ended(run["id"])) == [expected]
        assert (tmp_path / "ran").read_text() == "\n"


@in_loop
async def test_a_python_task_has_no_file_with_its_variables_and_finds_no_other_dotenv(tmp_path: Path) -> None:
    code = """import dotenv, os
assert not {".env", ".secret"} & {*os.listdir()}
assert not dotenv.dotenv_values(dotenv.find_dotenv(usecwd=True))
"""
    (tmp_path / "main.py").write_text(code)
    config = {"INSTALL": "false", "PYTHON": sys.executable, "FILE": str(tmp_path / "main.py")}
    task = {"name": "python", "executor": "process", "config": config}
    (tmp_path / ".env").write_text("OF_THE_HOST=1\n")
    async with local_agent(tmp_path) as agent:
        ended = await agent.ended((await submit(agent, "", {"task": task}))["id"])
        assert ended["state"] == "success", message_of(ended)
