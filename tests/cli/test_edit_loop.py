"""`prime dev` applies saved files, and no command runs an old job without a note."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from agent.cli.project.dev_apply import WHOLE, Applier
from agent.project.watch import Watch
from tests.cli.project import PLUGIN, Prime, shell_job
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.framework.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.e2e]


class Loop:
    """The steps of the loop, one at a time, with an agent."""

    def __init__(self, agent: AgentProcess, root: Path) -> None:
        self.root, self.client = root, agent.client()
        self.applier = Applier(self.client, root)
        self._apply()

    def _apply(self) -> None:
        self.watch = Watch(self.root / "data")
        self.applier.apply(self.watch)

    def step(self) -> list[str]:
        """Apply a change that the watch must have seen. Return the files that are not applied."""
        assert self.watch.has_changed()
        self._apply()
        assert not self.watch.has_changed()
        return list(self.applier.refused)

    def save(self, name: str, text: str) -> list[str]:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)
        return self.step()

    def replace(self, name: str, old: str, new: str) -> list[str]:
        return self.save(name, (self.root / name).read_text().replace(old, new))

    def get(self, *path: str) -> Any:
        return self.client.get(["projects", self.applier.project, *path])

    def jobs(self) -> dict[str, str]:
        """When each job was applied."""
        return {job["name"]: job["updated_at"] for job in self.get("jobs")["jobs"]}

    def script(self, job: str) -> str:
        return str(self.get("jobs", job)["spec"]["task"]["config"]["SCRIPT"])


@pytest.fixture
def loop(agent: AgentProcess, folder: Path) -> Loop:
    shell_job(folder, "load", "echo old")
    return Loop(agent, folder)


def test_each_kind_of_file_is_applied_and_other_jobs_are_left_alone(loop: Loop, ask: Prime) -> None:
    before = loop.jobs()
    assert loop.replace("jobs/load/job.yaml", "old", "new") == []
    assert (loop.script("load"), loop.jobs()["greet"]) == ("echo new", before["greet"])
    assert loop.save("jobs/greet/assets/more/words.txt", "more") == []
    assert "more/words.txt" in loop.get("jobs", "greet")["assets"]
    assert loop.save("this.yaml", "description: shared") == []
    assert loop.get("jobs", "load")["spec"]["description"] == "shared"
    assert loop.save("plugins/say.yaml", PLUGIN + "description: says more") == []
    assert "says more" in [plugin["description"] for plugin in loop.get("plugins")["plugins"]]
    (loop.root / "presets.yaml").write_text("presets: {day: {window: {size: 1d}}}")
    assert loop.replace("optimus.yaml", "{greeting: hello}", "{greeting: hi}\n  preset_path: presets.yaml") == []
    assert loop.replace("presets.yaml", "1d", "2d") == []
    assert (loop.get()["variables"], loop.get()["presets"]["day"]["size"]) == ({"greeting": "hi"}, "2d")
    assert ask("job", "plan").code == 0


def test_the_entries_of_files_are_followed_and_what_tasks_write_is_not(loop: Loop) -> None:
    assert loop.replace("jobs/load/job.yaml", "owner:", "files: [lib]\nowner:") == ["jobs/load/job.yaml"]
    versions = []
    for name, text in (("lib/a.py", "1"), ("lib/a.py", "22"), ("lib/deep/b.py", ""), ("lib/.primeignore", "a.py")):
        assert loop.save(name, text) == []
        versions.append(loop.get("jobs", "load")["files"]["lib"])
    assert len(set(versions)) == 4
    for name in ("warehouse.duckdb", "data/runs.db", "lib/a.py"):
        (loop.root / name).parent.mkdir(exist_ok=True)
        (loop.root / name).write_text("written")
    assert not loop.watch.has_changed()


def test_a_file_with_errors_keeps_its_last_good_version(loop: Loop, capsys: pytest.CaptureFixture[str]) -> None:
    assert loop.replace("jobs/load/job.yaml", "owner", "ownr") == ["jobs/load/job.yaml"]
    assert re.search(r"jobs/load/job.yaml:3:1: error: ownr", capsys.readouterr().err)
    shell_job(loop.root, "other", "true")
    assert loop.save("plugins/say.yaml", "name: [") == ["plugins/say.yaml", "jobs/load/job.yaml"]
    assert "ownr" not in capsys.readouterr().err, "an error is printed once"
    assert loop.save("jobs/load/job.yaml", "[") == ["plugins/say.yaml", "jobs/load/job.yaml"]
    assert (set(loop.jobs()), loop.script("load")) == ({"greet", "load", "other"}, "echo old")
    shell_job(loop.root, "load", "echo new")
    assert loop.replace("optimus.yaml", "project:", "projct:") == [WHOLE]
    assert loop.script("load") == "echo old"
    (loop.root / "plugins/say.yaml").write_text(PLUGIN)
    assert loop.replace("optimus.yaml", "projct:", "project:") == []
    assert loop.script("load") == "echo new"


def test_a_job_that_lacks_its_plugin_is_applied_when_that_comes(loop: Loop) -> None:
    assert loop.replace("jobs/greet/job.yaml", "name: say", "name: shout") == ["jobs/greet/job.yaml"]
    assert loop.save("plugins/shout.yaml", PLUGIN.replace("say", "shout")) == []
    assert loop.get("jobs", "greet")["spec"]["task"]["name"] == "shout"


def test_jobs_are_copied_renamed_moved_and_deleted(loop: Loop, ask: Prime) -> None:
    jobs = loop.root / "jobs"
    shell_job(loop.root / "elsewhere", "foreign", "true")
    shutil.copy(loop.root / "optimus.yaml", loop.root / "elsewhere")
    assert ask("job", "apply", "elsewhere", "--leave", "*").code == 0
    shutil.copytree(jobs / "load", jobs / "copy")
    assert loop.replace("jobs/copy/job.yaml", "old", "copied") == ["jobs/copy/job.yaml"]
    assert loop.script("load") == "echo old"
    assert loop.replace("jobs/copy/job.yaml", "name: load", "name: copy") == []
    assert loop.replace("jobs/load/job.yaml", "name: load", "name: fetch") == []
    assert set(loop.jobs()) == {"copy", "fetch", "foreign", "greet"}
    (jobs / "load").rename(jobs / "moved")
    assert loop.replace("jobs/moved/job.yaml", "owner: me", "owner: [") == ["jobs/moved/job.yaml"]
    shutil.rmtree(jobs / "copy")
    loop.step()
    assert set(loop.jobs()) == {"fetch", "foreign", "greet"}


def test_a_run_of_a_job_that_differs_from_the_folder_has_a_note(applied: Prime, folder: Path) -> None:
    def note() -> str:
        done = applied("job", "run", "greet", "--at", "2026-03-02")
        assert done.code == 0
        return "".join(line for line in done.err.splitlines() if "jobs/greet/job.yaml" in line)

    assert note() == ""
    (folder / "jobs/greet/assets/words.txt").write_text("other words")
    assert "assets/words.txt" in note()
    assert "assets/words.txt" in applied("replay", "create", "greet", "2026-03-02", "--dry-run").err
    with (folder / "jobs/greet/job.yaml").open("a") as file:
        file.write("unknown: key\n")
    assert "prime job validate" in note()


@pytest.mark.no_cover
def test_dev_on_a_published_address_runs_what_was_saved_just_now(tmp_path: Path) -> None:
    """Its own output and data are among the files of the job, and must not cause the next apply."""
    (tmp_path / "prime.yaml").write_text("project: shop\n")
    job, said = tmp_path / "jobs/hello/job.yaml", tmp_path / "dev.txt"
    job.parent.mkdir(parents=True)
    task = """{name: shell, config: {SCRIPT: 'echo "hello, you"'}}"""
    job.write_text(f"version: 3\nname: hello\nowner: me\nfiles: [.]\ntask: {task}\n")
    (tmp_path / ".primeignore").write_text("data/\n")
    command = [*PROGRAM, "dev", "--agents", "1", "--http", "0.0.0.0:0", "--data-dir", "data"]
    with said.open("w") as out, subprocess.Popen(command, cwd=tmp_path, stdout=out, stderr=out) as dev:
        try:
            until(lambda: "try: " in said.read_text() or dev.poll() is not None)
            url = json.loads((tmp_path / "data/agent.json").read_text())["http"]
            [token] = re.findall(r"PRIME_TOKEN=(\S+)", said.read_text())
            outside = {"XDG_CONFIG_HOME": str(tmp_path / "data/none")}
            assert prime("job", "list", "--host", url, folder=tmp_path, env=outside).code == 4
            assert prime("job", "list", "--host", url, folder=tmp_path, env=outside | {"PRIME_TOKEN": token}).code == 0
            for word in ("one", "two", "three"):  # a burst, by renames
                job.with_name("saving").write_text(re.sub(r'echo "\w+,', f'echo "{word},', job.read_text()))
                os.replace(job.with_name("saving"), job)  # noqa: PTH105
            done = prime("job", "run", "hello", "--follow", "--host", url, folder=tmp_path)
            assert (done.code, "three, " in done.out) == (0, True)
            applies = said.read_text().count("applied hello")
            job.write_text(job.read_text() + "unknown: key\n")
            until(lambda: "error: unknown" in said.read_text())
            done = prime("job", "run", "hello", "--follow", "--host", url, folder=tmp_path)
            assert ("three, " in done.out, "jobs/hello/job.yaml" in done.err) == (True, True)
            assert (said.read_text().count("applied hello"), said.read_text().count("error: unknown")) == (applies, 1)
        finally:
            dev.send_signal(signal.SIGINT)
    assert dev.returncode == 0, said.read_text()


def test_the_environment_dev_is_followed_but_never_its_host(loop: Loop) -> None:
    def state() -> tuple[str, str]:
        return loop.get()["environment"], loop.get()["variables"]["greeting"]

    assert loop.save("environments.yaml", "dev: {host: 'http://127.0.0.1:1', variables: {greeting: hi}}") == []
    assert state() == ("dev", "hi")
    assert loop.replace("environments.yaml", "variables", "variable") == [WHOLE]
    assert state() == ("dev", "hi")
    assert loop.save("environments.yaml", "other: {variables: {greeting: ho}}") == []
    assert state() == ("", "hello")
    loop.applier = Applier(loop.client, loop.root, "other")
    assert loop.replace("environments.yaml", "ho", "hey") == []
    assert state() == ("other", "hey")
    assert loop.replace("environments.yaml", "other", "gone") == [WHOLE]


def test_a_saved_jobs_file_is_imported_again_and_a_broken_one_deletes_nothing(loop: Loop) -> None:
    code = "import prime\nfrom work import copy\nfor name in open('names').read().split(): prime.job(copy, name=name)\n"
    (loop.root / "work.py").write_text("def copy(): ...\n")
    (loop.root / "names").write_text("one two")
    assert loop.save("jobs/jobs.py", code) == []
    assert loop.save("names", "one three") == []
    assert loop.jobs().keys() == {"greet", "load", "one", "three"}
    assert loop.save("work.py", "def copy(:\n") == ["jobs/jobs.py"]
    assert loop.replace("jobs/load/job.yaml", "old", "new") == ["jobs/jobs.py"]
    assert (loop.script("load"), len(loop.jobs())) == ("echo new", 4)
    assert loop.save("work.py", "def copy():\n    'Copies.'\n") == []
    assert loop.get("jobs", "one")["spec"]["description"] == "Copies."


def test_a_renamed_job_with_runs_stays_until_the_user_has_decided(
    loop: Loop, ask: Prime, agent: AgentProcess, capsys: pytest.CaptureFixture[str]
) -> None:
    shell_job(loop.root, "load", "echo old", 'schedule: {start_date: "2024-01-01", interval: "0 0 1 1 *"}\n')
    loop.step()
    assert ask("replay", "create", "load", "2025-01-01", "--wait").code == 0
    (loop.root / "jobs/load").rename(loop.root / "jobs/fetch")
    assert loop.replace("jobs/fetch/job.yaml", "name: load", "name: fetch") == []
    (command,) = re.findall("`prime (job rename .*?)`", capsys.readouterr().err)
    assert loop.replace("jobs/fetch/job.yaml", "echo old", "echo new") == []
    assert "job rename" not in capsys.readouterr().err, "it is printed once"
    loop = Loop(agent, loop.root)  # a restart
    assert (loop.jobs().keys(), loop.applier.is_rename_decided()) == ({"greet", "load"}, False)
    assert ask(*command.split()).code == 0
    assert loop.applier.is_rename_decided()
    loop._apply()
    assert (loop.jobs().keys(), loop.script("fetch"), loop.applier.renamed) == ({"greet", "fetch"}, "echo new", {})
    assert "success" in [one["state"] for one in loop.get("jobs", "fetch", "record")["ranges"]]


def test_a_renamed_function_begins_anew_once_the_old_job_is_deleted(loop: Loop, ask: Prime) -> None:
    assert loop.save("jobs/jobs.py", "import prime\n@prime.job\ndef csat(): ...\n") == []
    assert ask("job", "run", "csat").code == 0
    shell_job(loop.root, "unlike", "true")
    assert loop.replace("jobs/jobs.py", "csat", "satisfaction") == []
    assert (loop.applier.renamed, "unlike" in loop.jobs()) == ({"csat": "satisfaction"}, True)
    assert ask("job", "delete", "csat").code == 0
    loop._apply()
    assert loop.jobs().keys() == {"greet", "load", "unlike", "satisfaction"}


def test_a_prime_yaml_is_applied_job_by_job(agent: AgentProcess, tmp_path: Path, capsys: pytest.CaptureFixture) -> None:
    loop = Loop(agent, tmp_path)
    text = f"# Two jobs\nproject: {tmp_path.name}\njobs:\n  one: {{run: echo 1}}\n  two: {{run: echo 2}}\n"
    assert loop.save("prime.yaml", text) == []
    before = loop.jobs()
    assert loop.replace("prime.yaml", "echo 1", "echo new") == []
    assert (loop.script("one"), loop.jobs()["two"]) == ("echo new", before["two"])

    assert loop.save("prime.yaml", text.replace("echo 2", "echo 2, retries: many")) == ["prime.yaml#two"]
    assert (loop.script("one"), "prime.yaml:5:22: error" in capsys.readouterr().err) == ("echo 1", True)
    for old, new, refused in (("run: echo 2", "command: echo 2", "prime.yaml#two"), ("project:", "name:", WHOLE)):
        assert loop.save("prime.yaml", text.replace(old, new)) == [refused]
        assert set(loop.jobs()) == {"one", "two"}
    assert "optimus.yaml" not in capsys.readouterr().err

    assert loop.save("prime.yaml", text.replace("  two: {run: echo 2}\n", "")) == []
    shell_job(tmp_path, "load", "true")
    assert loop.step() == []
    assert set(loop.jobs()) == {"one", "load"}
