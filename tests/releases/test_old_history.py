"""An upgrade reloads no file, makes nothing stale and sends no alert. The next apply reveals the real gaps."""

import json
import subprocess
from datetime import date, timedelta

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.endpoint import taking
from tests.framework.effort import effort
from tests.framework.waiting import until
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover, pytest.mark.timeout(1200)]

RELEASE = "5bb61477"
FIRST = date(2024, 1, 1)  # a Monday
DAYS = effort(short=14, long=364)
END = FIRST + timedelta(days=DAYS)


def scheduled(interval, size="", *needs):
    schedule = {"interval": interval, "start_date": str(FIRST), "end_date": f"{END}T12:00:00Z"}
    window = {"window": {"size": size}} if size else {}
    task = {"name": "shell", "config": {"SCRIPT": "true"}, **window}
    return {"schedule": schedule, "task": task, "dependencies": [{"job": job} for job in needs]}


def write_project(folder, inbox, url):
    inbox_task = {
        "name": "shell",
        "config": {"SCRIPT": f"basename {{{{ shellQuote .params.event.path }}}} >> {inbox}.log"},
    }
    jobs = {
        "load": scheduled("0 2 * * *", "1d"),
        "early": scheduled("0 1 * * *", "1d", "load"),
        "marts": scheduled("0 3 * * *", "", "load"),
        "report": scheduled("0 4 * * *", "1d", "marts"),
        "weekly": scheduled("0 2 * * MON", "1w"),
        "hasty": scheduled("0 5 * * *", "1d", "weekly"),
        "patchy": scheduled("0 2 * * *", "1d"),
        "inbox": {
            "task": inbox_task,
            "trigger": {"files": {"pattern": f"{inbox}/*.csv", "every": "1s", "settle": "0s"}},
        },
    }
    settings = {"name": "p", "config": {"executor": "process"}}
    files = {
        "optimus.yaml": {"version": 1, "project": settings, "namespaces": [{"name": "n", "job": {"path": "jobs"}}]}
    }
    behavior = {"webhook": [{"on": on, "endpoints": [{"url": url}]} for on in ("problem", "stale")]}
    for name, keys in jobs.items():
        files[f"jobs/{name}/job.yaml"] = {"version": 3, "name": name, "owner": "tests", "behavior": behavior, **keys}
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(json.dumps(content))


def test_only_real_gaps_are_reported_after_an_upgrade(tmp_path, tmp_path_factory):
    folder, inbox, loaded = tmp_path / "project", tmp_path / "inbox", tmp_path / "inbox.log"
    inbox.mkdir()
    agent = AgentProcess(tmp_path / "data", "--executors", "process")

    def deliver(name):
        (tmp_path / name).write_text(name)
        (tmp_path / name).rename(inbox / name)
        until(lambda: loaded.exists() and name in loaded.read_text(), f"the run of {name}", 120)

    def switch_watcher(how):
        reason = ["--reason", "upgrade"] if how == "disable" else []
        assert prime("--host", agent.url, "job", how, "inbox", *reason, folder=folder).code == 0

    def problems():
        return agent.client().get(("problems",), consistent=True)

    with taking() as receiver:
        receiver.opened.set()
        write_project(folder, inbox, receiver.url)
        agent.prefix = Installation(unpack_earlier(tmp_path_factory.mktemp("release"), RELEASE)).prefix()
        agent.start()
        try:
            released = [*agent.prefix, *PROGRAM, "--host", agent.url]
            subprocess.run([*released, "job", "apply"], cwd=folder, check=True)
            deliver("old.csv")
            whole = [(job, FIRST, END) for job in ("load", "weekly", "marts", "early", "hasty", "report")]
            for job, *days in (*whole, ("patchy", FIRST, "2024-01-04"), ("patchy", "2024-01-07", END)):
                replay = ["replay", "create", job, *map(str, days), "--wait", "--ignore-dependencies"]
                subprocess.run([*released, *replay], cwd=folder, check=True)
            assert problems()["findings"] == []
        finally:
            agent.kill()

        agent.prefix = []
        agent.start()
        try:
            switch_watcher("disable")  # its attempt has survived, and still runs the earlier release's code
            until(lambda: not agent.client().get(("runs",), state="running")["runs"], "the watcher ends", 120)
            switch_watcher("enable")
            deliver("new.csv")
            assert (problems()["findings"], receiver.received) == ([], [])
            applied = prime("--host", agent.url, "job", "apply", "--accept-defaults", folder=folder)
            assert applied.code == 0, applied.err
            found = problems()
            assert [(one["job"], one["cause"]) for one in found["uncovered"]] == [("patchy", "earlier")]
            assert [name for name, count in found["counts"].items() if count] == ["uncovered"]
            until(lambda: receiver.received, "the alert about the gaps", 120)
            assert prime("--host", agent.url, "problems", "--check", folder=folder).code == 0
            switch_watcher("disable")
        finally:
            agent.leave()
    assert [body["problem"]["jobs"] for body in receiver.received] == [["p/patchy"]]
    assert loaded.read_text().split() == ["old.csv", "new.csv"]
