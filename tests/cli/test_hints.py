"""What helps on who does not know prime yet: remedies in what is refused, notes, and nothing that is not meant."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from agent.cli.commands import catalog, dev
from agent.cli.project.plugin_files import with_plugin_advice
from agent.client.client import Client
from agent.project.folder import load_folder
from tests.cli.project import SHELL, Prime, shell_job
from tests.cli.server import problem, says, serving
from tests.cli.terminal import SHOP, UNUSED_URL, prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.ports import free_ports

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.no_cover]  # it starts real agents

# -- without an agent --------------------------------------------------------------------------------------------------


def test_the_words_of_a_choice_are_those_of_the_table() -> None:
    done = prime("run", "list", "--state", "sucess", folder=SHOP)
    assert (done.code, "'upstream_failed'" in done.err) == (2, True)


def test_every_command_that_takes_a_run_says_that_its_id_may_be_shortened() -> None:
    for word in ("show", "logs", "cancel", "retry", "clear", "mark", "diff", "assets", "explain", "wait"):
        assert "can be shortened" in prime("run", word, "--help").out, word


@pytest.mark.parametrize(
    ("host", "shown"),
    [
        ("localhost", "http://localhost:9100:"),
        ("[::1]", "http://[::1]:9100:"),
        ("localhost:1/", "http://localhost:1:"),
        ("http://localhost:1/", "http://localhost:1:"),
    ],
)
def test_a_host_without_a_scheme_is_an_agent_at_its_usual_port(host: str, shown: str) -> None:
    from agent.cli.connection.target import agent_url

    assert f"{agent_url(host)}:" == shown
    assert agent_url("http://prime.example") == "http://prime.example"


@pytest.mark.parametrize("host", [",", "http://", "ftp://h", "http://h:x", "http://h:99999", "http://[::1", "a b"])
def test_a_host_that_is_no_url_is_a_mistake_and_no_missing_agent(host: str) -> None:
    done = prime("--host", host, "run", "list")
    assert (done.code, "--host" in done.err) == (2, True)


@pytest.mark.parametrize("host", ["http://me:geheim@127.0.0.1:1", "me:geheim@127.0.0.1:1", "http://me:ge/heim@[::1]:1"])
def test_p8_a_password_in_a_hosts_url_is_not_shown(host: str) -> None:
    done = prime("--host", host, "run", "list")
    assert (done.code, "heim" in done.err) == (3, False)


def test_a_list_of_jobs_that_is_empty_says_of_what() -> None:
    with serving(says({"jobs": [], "notes": []})) as server:
        done = prime("--host", server.url, "job", "list", "--project", "shop", "--namespace", "slaes")
    assert (done.code, "'slaes'" in done.err) == (0, True)


def test_a_folder_that_was_deleted_is_told(tmp_path: Path) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    command = f'cd "{gone}"; rmdir "{gone}"; "{sys.executable}" -P -m agent.cli.main job validate'
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (2, "error: the current folder: No such file or directory\n")


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (["--database", "nonsense"], '--database "***": expected a URL, such as sqlite:////var/lib/prime/runs.db'),
        (["--database", "mysql://u:geheim@h/d"], '--database "mysql://***@h/d": database mysql://h/d: the mirror'),
        (["--database", "sqlite://"], '--database "sqlite://": database sqlite://: a SQLite URL must name a file'),
        (["--executors", "dokcer"], "--executors \"dokcer\": unknown executor 'dokcer'; did you mean 'docker'?"),
        (["--executors", ","], '--executors ",": at least one executor is required'),
        (["--bootstrap-token", "/nothing"], '--bootstrap-token "/nothing": cannot read /nothing: No such file'),
    ],
)
def test_settings_that_cannot_be_used_are_told_before_anything_is_made(
    flags: list[str], words: str, tmp_path: Path
) -> None:
    done = prime("agent", "start", "--data-dir", tmp_path / "data", *flags)
    assert (done.code, words in done.err) == (2, True), done.err
    assert not (tmp_path / "data").exists()
    assert "geheim" not in done.err
    assert "P8" not in done.err


def test_an_address_that_is_in_use_is_told_with_what_to_do(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        flags = ["--data-dir", str(tmp_path / "data"), "--executors", "process", "--http", address]
        done = subprocess.run([*PROGRAM, "agent", "start", *flags], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr.count(f"--http {address}: cannot listen") == 1
    assert "in use" in done.stderr


def test_dev_takes_no_others_agents_for_its_own(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        done = prime("dev", "--http", address, "--data-dir", tmp_path / "data")
    assert (done.code, address in done.err) == (1, True), done.err
    assert list((tmp_path / "data").glob("*/")) == []


@pytest.mark.parametrize("data", [b"sesame", b"sesame\n", b"sesame\r\n", b"\xef\xbb\xbfsesame\r\n"])
def test_a_secret_from_a_file_of_windows_is_the_same(data: bytes) -> None:
    assert catalog._text(data) == "sesame"


def test_a_value_typed_behind_a_secrets_name_is_refused_and_not_told_again() -> None:
    done = prime("secret", "set", "TOKEN", "sesame", "--host", UNUSED_URL, folder=SHOP)
    assert done.code == 2
    assert "`prime secret set TOKEN < FILE`" in done.err
    assert "sesame" not in done.err


# -- applying ----------------------------------------------------------------------------------------------------------


def test_a_team_that_cannot_apply_plugins_is_told_which_are_only_in_the_folder(ask, agent, folder):
    def advised():
        project = load_folder(folder)
        problems = [{"file": "jobs/greet/job.yaml", "key": key, "message": ""} for key in ("task.name", "owner")]
        found = with_plugin_advice(problems, agent.client(), project, list(project.jobs()))
        return [problem["key"] for problem in found if "`prime plugin apply`" in problem["message"]]

    assert advised() == ["task.name"]
    assert ask("job", "apply").code == 0
    assert advised() == []


def test_what_the_folder_has_and_the_agent_not_yet_is_told_with_the_command_to_apply_it(
    ask: Prime, folder: Path
) -> None:
    remedy = ". It exists locally; deploy it with `prime job apply`\n"
    assert ask("job", "graph").err.endswith(remedy)
    assert ask("plugin", "apply").code == 0  # makes the project
    assert ask("job", "run", "greet").err.endswith(remedy)
    assert remedy not in ask("job", "run", "great").err
    assert remedy not in ask("job", "list", "--project", "nowhere").err


def test_a_dependency_that_the_same_command_applies_is_no_warning(applied: Prime, folder: Path) -> None:
    """Namespaces are sent one by one, and the first may depend on the next."""
    with (folder / "optimus.yaml").open("a") as project:
        project.write("  - name: bank\n    job: {path: bank}\n")
    for base, name in (("jobs", "report"), ("bank", "ledger")):
        (folder / base / name).mkdir(parents=True)
        (folder / base / name / "job.yaml").write_text(SHELL.format(name=name, script="true"))
    with (folder / "jobs" / "report" / "job.yaml").open("a") as report:
        report.write("dependencies: [{job: ledger}, {job: nowhere}]\n")
    done = applied("job", "apply")
    assert (done.code, "ledger is not applied" in done.err) == (0, False), done.err
    assert "nowhere is not applied" in done.err
    assert "still depend on it: report\n" in applied("job", "delete", "ledger").err
    assert applied("job", "delete", "report").err == ""


def test_jobs_that_the_folder_has_no_more_are_told_when_all_of_it_is_applied(applied: Prime, folder: Path) -> None:
    for name in ("one", "two"):
        shell_job(folder, name, "true")
    assert "--prune" not in applied("job", "apply").err
    for name in ("one", "two"):
        (folder / "jobs" / name / "job.yaml").unlink()
    for words in (["apply"], ["apply", "jobs"]):
        told = applied("job", *words).err
        assert [text in told for text in ("sales", "one, two", "`prime job apply --prune`")] == [True] * 3
    assert "--prune" not in applied("job", "apply", "jobs/greet").err
    assert applied("job", "delete", "one").code == 0
    assert ": two; use `prime job apply --prune`" in applied("job", "apply").err


def test_of_many_applied_jobs_the_first_few_are_named(ask: Prime, folder: Path) -> None:
    (folder / "jobs/greet/job.yaml").unlink()
    for number in range(12):
        shell_job(folder, f"j{number:02}", "true")
    assert ask("job", "apply").out.endswith(f": {', '.join(f'j{n:02}' for n in range(10))}, ...\n")


def test_the_nearest_secret_is_told_where_there_is_none_to_delete(ask: Prime) -> None:
    assert ask("secret", "set", "TOKEN", stdin="x").code == 0
    assert ask("secret", "set", "KEY", "--namespace", "sales", stdin="x").code == 0
    near, elsewhere = ask("secret", "delete", "TOKNE"), ask("secret", "delete", "KEY")
    assert (near.code, "did you mean 'TOKEN'? Known: TOKEN" in near.err) == (4, True)
    assert (elsewhere.code, "with --namespace sales" in elsewhere.err) == (4, True)
    other = ask("secret", "delete", "TOKEN", "--namespace", "sales")
    assert (other.code, "without --namespace" in other.err) == (4, True)


# -- runs --------------------------------------------------------------------------------------------------------------


def test_a_warning_of_the_project_keeps_no_spec_from_running(applied: Prime, folder: Path) -> None:
    """Optimus' projects have a `datastore` in each namespace, which has no effect here."""
    with (folder / "optimus.yaml").open("a") as project:
        project.write("    datastore: [{type: bigquery, path: bq}]\n")
    done = applied("job", "run", "-f", "jobs/greet/job.yaml", "--wait")
    assert done.code == 0, done.err


def test_a_spec_is_run_from_stdin(ask: Prime, agent: AgentProcess, tmp_path: Path) -> None:
    spec = SHELL.format(name="piped", script="echo through the pipe")
    run = ask("job", "run", "-f", "-", "--wait", "-o", "json", stdin=spec).json()["run"]
    assert (run["state"], run["project"], run["namespace"]) == ("success", tmp_path.name, "adhoc")
    outside = prime("job", "run", "-f", "-", "--host", agent.url, "--wait", "-o", "json", stdin=spec, folder=Path("/"))
    assert outside.json()["run"]["project"] == "adhoc"
    wrong = ask("job", "run", "-f", "-", stdin="name: x\n")
    assert (wrong.code, "<stdin>:1:1: error: version" in wrong.err) == (4, True)
    assert ask("job", "run", "-f", "-", stdin=b"\xff").code == 2


def test_a_list_of_runs_tells_a_mistyped_name_from_an_empty_list(applied: Prime) -> None:
    project = applied("job", "run", "greet", "-o", "json").json()["run"]["project"]
    done = applied("run", "list", "-p", "nowhere")
    assert (done.code, "there is no project 'nowhere'" in done.err) == (4, True)
    done = applied("run", "list", "-p", project, "--job", "greeet", "-o", "json")
    assert (done.code, "greeet" in done.err) == (4, True), done.err
    done = applied("run", "list", "-p", project, "--state", "skipped")
    assert (done.code, len(done.out.splitlines()), len(done.err.splitlines())) == (0, 1, 1)


def test_who_asks_why_a_task_failed_is_told_where_its_output_is(applied: Prime) -> None:
    run_id = applied("job", "run", "greet", "--config", "EXIT=3").out.strip()
    assert applied("run", "wait", run_id).code == 1
    assert f"`prime run logs {run_id} --instance say`" in applied("run", "explain", run_id).err


def test_a_diff_shows_what_is_another_once_and_not_what_always_is(applied: Prime) -> None:
    for at in ("2026-03-02", "2026-03-03"):
        assert applied("job", "run", "greet", "--at", at, "--wait").code == 0
    (last, *_others) = applied("run", "list", "--job", "greet", "-o", "json").json()["runs"]
    done = applied("run", "diff", last["id"])
    rows = [line.split() for line in done.out.split("\n\n")[0].splitlines()[2:]]
    assert ["env.DSTART", "2026-03-01T00:00:00Z", "2026-03-02T00:00:00Z", "bye,", "say"] in rows
    assert {row[0] for row in rows}.isdisjoint({"pid", "env.EXECUTION_TIME"})
    told = [row[0] for row in rows if row[0] != "took"]  # which may be another for each instance
    assert len(set(told)) == len(told)
    assert done.out.count("+hello on 2026-03-02") == 2  # the asset, and what was written
    assert "\n--- say/log\n" in done.out
    assert "\n--- bye/words.txt, say/words.txt\n" in done.out
    changed = applied("run", "diff", last["id"], "-o", "json").json()["changes"]
    assert {"bye.env.DSTART", "say.env.DSTART"} <= {one["what"] for one in changed}


def test_a_file_that_several_instances_were_given_is_shown_once(applied: Prime) -> None:
    run_id = applied("job", "run", "greet", "--at", "2026-03-02", "--wait", "-o", "json").json()["run"]["id"]
    shown = applied("run", "assets", run_id).out
    assert shown.count("hello on 2026-03-01") == 1
    assert "--- words.txt: the same as say's\n" in shown


def test_who_stops_reading_ends_the_command_and_not_the_run(applied: Prime, folder: Path, tmp_path: Path) -> None:
    """As `prime ... | head -1` does."""
    gate = tmp_path / "gate"
    shell_job(folder, "long", f"echo begun; while [ ! -e {gate}.go ]; do sleep 0.2; done; echo on; {_waits(gate)}")
    assert applied("job", "apply").code == 0
    host = ["--host", str(applied("cluster", "status", "-o", "json").json()["agents"][0]["http"])]
    command = [*PROGRAM, *host, "job", "run", "long", "--follow"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=folder) as follower:
        assert follower.stdout is not None
        assert follower.stderr is not None
        while "begun" not in follower.stdout.readline():
            pass
        follower.stdout.close()
        Path(f"{gate}.go").touch()
        err = follower.stderr.read()
        assert follower.wait(30) == 141
    assert "prime run cancel" in err
    assert "Traceback" not in err
    (run,) = applied("run", "list", "--job", "long", "-o", "json").json()["runs"]
    assert run["state"] == "running"
    gate.touch()
    assert applied("run", "wait", run["id"]).code == 0
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb") as nobody:
        done = subprocess.run([*PROGRAM, *host, "run", "list"], stdout=nobody, stderr=subprocess.PIPE, check=False)
    assert (done.returncode, done.stderr) == (141, b"")


def _waits(gate: Path) -> str:
    return f"while [ ! -e {gate} ]; do sleep 0.2; done"


def test_completion_asks_the_agent_for_jobs_and_runs(applied: Prime, agent: AgentProcess, folder: Path) -> None:
    run_id = applied("job", "run", "greet", "--wait", "-o", "json").json()["run"]["id"]

    def offered(*words: str) -> list[str]:
        env = {"_PRIME_COMPLETE": "bash_complete", "COMP_WORDS": " ".join(words), "COMP_CWORD": str(len(words) - 1)}
        return prime(folder=folder, env={**env, "PRIME_HOST": agent.url}).out.split()

    assert offered("prime", "job", "run", "gr") == ["plain,greet"]
    assert f"plain,{run_id}" in offered("prime", "run", "show", run_id[:2])
    assert offered("prime", "run", "logs", run_id, "--instance", "b") == ["plain,bye"]
    assert offered("prime", "run", "logs", "greet", "--instance", "b") == ["plain,bye"]
    assert offered("prime", "run", "logs", "--instance", "b") == []
    assert offered("prime", "run", "logs", "gree") == ["plain,greet"]


# -- agents ------------------------------------------------------------------------------------------------------------


def test_dev_names_a_job_that_works_and_needs_no_more_words(folder: Path) -> None:
    """Not the first of the alphabet; and no --host where a command in that folder asks this agent anyway."""
    for name in ("aaa", "zzz"):
        shell_job(folder, name, "true")
    scheduled = folder / "jobs" / "hourly" / "job.yaml"
    scheduled.parent.mkdir()
    scheduled.write_text(
        SHELL.format(name="hourly", script="true") + 'schedule: {interval: "@hourly", start_date: "2026-01-01"}\n'
    )
    (folder / "jobs" / "greet" / "job.yaml").unlink()
    address = f"127.0.0.1:{free_ports(1)[0]}"
    assert _hint(folder, address) == "try: prime --context dev job run hourly --follow\n"
    with (folder / "optimus.yaml").open("a") as project:
        project.write(f"host: {address}\n")
    assert _hint(folder, address) == "try: prime job run hourly --follow\n"


def test_dev_leaves_no_agent_behind_when_it_is_stopped_twice(tmp_path: Path) -> None:
    command = [*PROGRAM, "dev", "--http", "127.0.0.1:0", "--data-dir", "data"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as dev:
        assert dev.stdout is not None
        assert "3 agents are ready" in dev.stdout.readline()
        agents = [json.loads(note.read_text())["pid"] for note in tmp_path.glob("data/*/agent.json")]
        dev.send_signal(signal.SIGINT)
        dev.send_signal(signal.SIGTERM)
        dev.communicate(timeout=60)
    assert len(agents) == 3
    assert [pid for pid in agents if Path(f"/proc/{pid}").exists()] == []


def _hint(folder: Path, address: str) -> str:
    with subprocess.Popen(
        [*PROGRAM, "dev", "--agents", "1", "--http", address],
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as agent:
        try:
            assert agent.stdout is not None
            lines = [agent.stdout.readline()]
            while lines[-1] and not lines[-1].startswith("try: "):
                lines.append(agent.stdout.readline())
        finally:
            agent.send_signal(signal.SIGINT)
            _out, err = agent.communicate(timeout=30)
    assert agent.returncode == 0, err
    return lines[-1]


def test_an_agent_without_an_engine_warns_of_strays_only_where_it_has_used_that(tmp_path: Path) -> None:
    one = AgentProcess(tmp_path / "data", environment={"DOCKER_HOST": "tcp://127.0.0.1:1"})
    one.start()
    try:
        client = Client([one.url])
        assert client.get("/api/v1/cluster")["agents"][0]["executors"] == ["process"]
        body = {"spec": {"path": "job.yaml", "yaml": SHELL.format(name="once", script="true")}}
        run_id = client.post("/api/v1/projects/p/namespaces/n/runs", body)["run"]["id"]
        client.get(f"/api/v1/runs/{run_id}/wait", timeout=60)
        one.stop()
        one.start()
        Client([one.url]).post(
            "/api/v1/projects/p/namespaces/n/runs", body
        )  # its worker has looked for strays before it works
        one.stop()
        assert "strays" not in one.log.read_text()
    finally:
        one.stop()


def test_a_cluster_one_of_whose_directories_was_lost_is_started_with_as_many_agents(tmp_path: Path) -> None:
    for number in (1, 3):
        (tmp_path / str(number)).mkdir()
        (tmp_path / str(number) / "identity.json").touch()
    done = prime("dev", "--agents", "2", "--data-dir", str(tmp_path), folder=tmp_path)
    assert (done.code, "has a 3-agent cluster; start it with --agents 3" in done.err) == (2, True)


def test_dev_waits_for_agents_that_take_long_and_says_for_what(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dev, "NOTE_S", 0.0)
    with serving(problem(503, "joining", detail="it waits for two more"), says({})) as slow:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as runs:  # for as long as its input is open
            dev._wait_until_ready([runs], [slow.url])
        with pytest.raises(SystemExit):
            dev._wait_until_ready([runs], [slow.url])
    told, ended = capfd.readouterr().err.splitlines()
    assert slow.url in told
    assert told.endswith("it waits for two more")
    assert ended.startswith("error: ")
