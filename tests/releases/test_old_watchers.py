"""A watcher that 0.30.0 stored restarts after the upgrade and reloads no file. Its job keeps its old defaults."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.system, pytest.mark.e2e, pytest.mark.no_cover, pytest.mark.timeout(600)]

RELEASE = "5bb61477"
LOAD = '''printf '"%s"\\n' "${FILE##*/}" >> "$LOG"'''
JOBS = {  # the keys of `trigger.files`, and the script
    "plain": ({"pattern": "**", "since": "2020-01-01"}, LOAD),
    "caret": ({"pattern": "[^_]*.csv"}, LOAD),
    "empties": ({"pattern": "*.csv"}, f'{LOAD}; : > "$FILE"; rm "$FILE"'),
}


def write_jobs(shop: Shop) -> None:
    for name, (keys, script) in JOBS.items():
        (shop.data / name).mkdir()
        files = keys | {"pattern": f"{shop.data}/{name}/{keys['pattern']}", "every": "1s", "settle": "0s"}
        config = {"FILE": "{{ .params.event.path }}", "LOG": f"{shop.data}/{name}.log", "SCRIPT": script}
        job = {"version": 3, "name": name, "owner": "tests", "trigger": {"files": files}}
        (shop.folder / "jobs" / name).mkdir()
        (shop.folder / "jobs" / name / "job.yaml").write_text(
            json.dumps(job | {"task": {"name": "shell", "config": config}})
        )


def deliver(shop: Shop, path: str, modified_s: int = 1_700_000_000) -> None:
    draft = shop.data / "draft"
    draft.write_text(path)
    os.utime(draft, (modified_s, modified_s))
    draft.rename(shop.data / path)


def watcher_runs(shop: Shop) -> set[str]:
    return {run["id"] for job in JOBS for run in shop.runs(f"{job}--watch") if not run["finished_at"]}


def test_the_upgrade_reloads_no_file(tmp_path: Path) -> None:
    agent = AgentProcess(tmp_path / "agent", "--executors", "process")
    (tmp_path / "release").mkdir()
    current = agent.prefix
    released = agent.prefix = Installation(unpack_earlier(tmp_path / "release", RELEASE)).prefix()
    agent.start()
    shop = Shop(agent, tmp_path)
    try:
        write_jobs(shop)
        for path in ("plain/loaded.csv", "caret/_a.csv", "caret/left out.csv"):
            deliver(shop, path)
        deliver(shop, "plain/before since.csv", 0)
        subprocess.run([*released, *PROGRAM, "--host", agent.url, "job", "apply"], cwd=shop.folder, check=True)
        for job in ("plain", "caret"):
            shop.wait_runs(job, "success")
        shop.wait_watcher("empties", "watching")
        old_runs = watcher_runs(shop)
        agent.kill()
        agent.prefix = current
        agent.start()

        until(lambda: len(watcher_runs(shop) - old_runs) == len(JOBS), "the watchers restart", 120)
        for job in JOBS:
            shop.wait_watcher(job, "watching")
        (shop.data / "plain/loaded.csv").chmod(0o600)
        for path in ("plain/new.csv", "caret/_b.csv", "empties/a.csv"):
            deliver(shop, path, 1_800_000_000)  # it comes last in its listing
        for job, loaded in (
            ("plain", ["loaded.csv", "new.csv"]),
            ("caret", ["_a.csv", "_b.csv"]),
            ("empties", ["a.csv"]),
        ):
            shop.wait_runs(job, "success", len(loaded))
            assert (shop.written(job), len(shop.runs(job))) == (loaded, len(loaded))
        stopped = shop("job", "apply", "--force", code=4)
        assert "caret_negates" in stopped
        assert "changed_file_fails" in stopped
    finally:
        shop.end()
        agent.leave()
