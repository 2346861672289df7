"""An apply or plan that skips unchanged jobs gives what one that checks all of them gives."""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.cli.project import apply as apply_command
from agent.cli.project.job_selection import read_jobs
from agent.client.client import Client
from agent.jobspec.files import job as job_file
from agent.project.folder import load_folder
from agent.project.requests import project_body
from agent.runtable import commands as c
from agent.runtable.table import Table
from agent.service.jobs import unchanged_jobs
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.cli import terminal
from tests.cli.server import problem, says, serving
from tests.cli.terminal import Answer
from tests.framework.blobs import damage, lose
from tests.project.trees import write

pytestmark = pytest.mark.system

P = "/api/v1/projects/p"
PROJECT = """
project: {name: p, preset_path: presets.yaml, config: {lake: one}}
namespaces:
  - {name: n, job: {path: n}, variables: {suffix: a}}
  - {name: m, job: {path: m}, variables: {suffix: a}}
"""
PLUGIN = """
name: load
plugintype: task
image: none
entrypoint: run
executor: mock
asset_parsers: {bq: [{filepath: ./query.sql}]}
destination_urn_template: "bigquery://{{ .GLOBAL__lake }}:d.<TABLE>"
"""
LOAD = "version: 3\nname: {0}\ntask: {{name: load, window: {{preset: day}}, config: {{TABLE: {0}}}}}\n"
SHELL_JOB = "version: 3\nname: load\ntask: {{name: shell, config: {{SCRIPT: {}}}}}\n"
FILES = {
    "optimus.yaml": PROJECT,
    "presets.yaml": "presets: {day: {description: d, window: {size: 1d}}}\n",
    "plugins/load.yaml": PLUGIN,
    "this.yaml": "owner: me\n",
    "lib/a.py": "1",
    "n/this.yaml": 'schedule: {start_date: "2024-01-01", interval: "0 0 29 2 *"}\n',
    "n/raw/job.yaml": LOAD.format("raw") + "behavior: {notify: [{on: failure, channels: ['pagerduty://#duty']}]}\n",
    "n/raw/assets/query.sql": "select '{{ .secret.KEY }}' from `{{ .GLOBAL__lake }}.d.in_{{ .GLOBAL__suffix }}`",
    "n/mart/job.yaml": LOAD.format("mart") + "dependencies: [{job: side}, {job: gone}]\n",
    "n/mart/assets/query.sql": "select 1 from `{{ .GLOBAL__lake }}.d.raw`",
    "m/side/job.yaml": job_yaml("side", "files: [lib]\nmetadata: {scheduler: {queue: big, pool: few}}\n"),
    "m/script/job.yaml": "version: 2\nname: script\ntask: {name: python}\n",
    "m/checked/job.yaml": "version: 2\nname: checked\ntask: {name: sql, config: {URL: 'sqlite://', QUERY: select 1}}\n",
    "m/late/job.yaml": job_yaml("late", "schedule: {after: side}\n"),
}
ALL = {"raw", "mart", "side", "script", "checked", "late"}


@dataclass
class Shop:
    """An applied project."""

    agent: Prime
    root: Path
    patch: pytest.MonkeyPatch

    @property
    def table(self) -> Table:
        return self.agent.replica.table

    async def ask(self, *words: str) -> Answer:
        host = str(self.agent.client.make_url(""))
        return await asyncio.to_thread(terminal.prime, "--host", host, *words, folder=self.root)

    async def apply(self, *words: str) -> tuple[Answer, set[str]]:
        """Return what an apply prints, and the jobs that it has stored."""
        before = dict(self.table.rows.jobs.get("p", {}))
        done = await self.ask("job", "apply", *words)
        return done, {name for name, row in self.table.rows.jobs["p"].items() if row is not before.get(name)}

    def stored(self) -> object:
        rows = self.table.rows
        jobs = {name: msgspec.structs.replace(row, updated_at_ms=0) for name, row in rows.jobs["p"].items()}
        return jobs, dict(rows.resources["p"]), dict(rows.schedules)

    async def edit(self, path: str, old: str, new: str) -> None:
        text = (self.root / path).read_text()
        assert old in text
        (self.root / path).write_text(text.replace(old, new, 1))

    async def do(self, work: Callable[[], object]) -> None:
        work()


@asynccontextmanager
async def shop(tmp_path: Path, patch: pytest.MonkeyPatch) -> AsyncIterator[Shop]:
    write(tmp_path / "project", FILES)
    (tmp_path / "agent").mkdir()
    async with prime(tmp_path / "agent") as agent:
        made = Shop(agent, tmp_path / "project", patch)
        assert (await made.ask("plugin", "apply")).code == 0
        done, stored = await made.apply()
        assert stored == ALL, done.err
        yield made


async def change_plugin(made: Shop) -> None:
    await made.edit("plugins/load.yaml", ":d.", ":e.")
    assert (await made.ask("plugin", "apply")).code == 0


async def add_queue(made: Shop) -> None:
    (row,) = made.table.rows.agents.values()
    made.table.rows.agents[row.id] = msgspec.structs.replace(row, labels={"queue": "big"})


async def lose_asset(made: Shop) -> None:
    blob = await made.agent.service.catalog.job_blob(made.table.rows.jobs["p"]["mart"])
    lose(made.agent.service.context.blobs.root, blob.assets["query.sql"])


def secret(name: str, value: str, namespace: str = "") -> Callable[[Shop], Awaitable[object]]:
    return lambda made: made.agent.service.catalog.put_secret("p", namespace, name, value)


CHANGES: list[tuple[str, Callable[[Shop], Awaitable[object]], set[str]]] = [
    ("nothing", lambda s: s.do(int), set()),
    ("job", lambda s: s.edit("n/raw/job.yaml", "TABLE: raw", "TABLE: other"), {"raw"}),
    ("asset", lambda s: s.edit("n/mart/assets/query.sql", "d.raw", "d.other"), {"mart"}),
    ("inferred circle", lambda s: s.edit("n/raw/assets/query.sql", "in_{{ .GLOBAL__suffix }}", "mart"), {"raw"}),
    ("execute bit", lambda s: s.do(lambda: (s.root / "n/raw/assets/query.sql").chmod(0o755)), {"raw"}),
    ("this.yaml", lambda s: s.edit("n/this.yaml", "schedule", "labels: {a: b}\nschedule"), {"raw", "mart"}),
    ("files", lambda s: s.edit("lib/a.py", "1", "2"), {"side"}),
    ("folder", lambda s: s.do(lambda: os.rename(s.root / "m/late", s.root / "m/later")), {"late"}),  # noqa: PTH104
    ("upstream", lambda s: s.do(lambda: write(s.root, {"m/gone/job.yaml": job_yaml("gone")})), {"gone"}),
    ("deleted", lambda s: s.agent.service.applier.delete_job("p", "m", "side"), {"side"}),
    ("replaced", lambda s: s.agent.apply("script", namespace="m"), {"script"}),
    ("disabled", lambda s: s.ask("job", "disable", "raw", "--reason", "x"), set()),
    ("lost blob", lose_asset, {"mart"}),
    (
        "damaged",
        lambda s: s.do(lambda: damage(s.agent.service.context.blobs.root, s.table.rows.jobs["p"]["raw"].spec)),
        {"raw"},
    ),
    ("secret of a namespace", secret("KEY", "x", "n"), {"raw", "mart"}),
    ("secret of a channel", secret("notify_duty", "short"), ALL),
    ("value of that secret", secret("notify_duty", "k" * 32), ALL),
    ("namespace's variable", lambda s: s.edit("optimus.yaml", "suffix: a", "suffix: b"), ALL),
    ("project's config", lambda s: s.edit("optimus.yaml", "lake: one", "lake: two"), ALL),
    ("preset", lambda s: s.edit("presets.yaml", "1d", "2d"), ALL),
    ("plugin", change_plugin, ALL),
    ("pool", lambda s: s.ask("pool", "set", "few", "2"), ALL),
    ("queue", add_queue, ALL),
    ("version", lambda s: s.do(lambda: s.patch.setattr(unchanged_jobs, "__version__", "99")), ALL),
]


def reported(done: Answer) -> set[str]:
    """The warnings and notes, without those about what has just changed."""
    passing = ("note: files ", "note: first runs", "note: updated ", "note: no jobs were added")
    lines = (line for line in done.err.splitlines() if not line.startswith(passing))
    lines = (line for line in lines if " code" not in line and " no longer writes " not in line)
    return {line for line in lines if line.startswith("note: ") or ": warning: " in line}


@in_loop
async def test_each_change_is_found_and_gives_the_result_of_a_full_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        for what, change, expected in CHANGES:
            await change(made)
            done, stored = await made.apply()
            assert (done.code, stored - {"gone"} if expected == ALL else stored) == (0, expected), what
            named = re.findall(r"^note: updated (.*); \d+ jobs? unchanged", done.err, re.MULTILINE)
            assert [set(one.split(", ")) for one in named] == ([stored] if stored and expected != ALL else []), what
            assert ("no jobs were added" in done.err) == (not stored), what
            rows = made.stored()
            forced, stored = await made.apply("--force")
            assert stored >= ALL
            assert reported(done) == reported(forced), what
            assert (done.out, rows) == (forced.out, made.stored()), what


@in_loop
async def test_settings_that_another_command_has_applied_count_as_a_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        for path, old, new, expected in (
            ("optimus.yaml", "suffix: a", "suffix: b", {"raw", "mart"}),
            ("optimus.yaml", "lake: one", "lake: two", ALL),
            ("presets.yaml", "1d", "2d", ALL),
        ):
            await made.edit(path, old, new)
            assert (await made.ask("project", "apply")).code == 0
            assert (await made.apply())[1] == expected
        assert made.table.rows.resources["p"]["raw"].sources == ("bigquery://two:d.in_b",)
        assert (await made.ask("job", "rename", "checked", "renamed")).code == 0
        assert (await made.apply())[1] == {"checked"}


@in_loop
async def test_a_plan_parses_only_what_has_changed_and_equals_a_full_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        await made.edit("n/raw/job.yaml", "TABLE: raw", "TABLE: other")
        parsed, parse = list[str](), job_file.parse_job
        monkeypatch.setattr(job_file, "parse_job", lambda *given: (parsed.append(given[1]), parse(*given))[1])
        short = await made.ask("job", "plan", "-o", "json")
        assert sorted(parsed) == ["m/script/job.yaml", "m/side/job.yaml", "n/raw/job.yaml"], (
            "`files` and the warning about a missing input need the spec"
        )
        assert [one["effect"] for one in short.json()["dependencies"]] == ["removed"]
        parsed.clear()
        assert (await made.ask("job", "validate", "n/raw")).code == 0
        assert parsed == ["n/raw/job.yaml"]
        await made.edit("plugins/load.yaml", "name", "# not applied\nname")
        full = (await made.ask("job", "plan", "-o", "json")).json()
        assert full == short.json() | {"notes": ["the apply also stores these new or changed plugins: load"]}
        assert len(parsed) == 1 + len(ALL)


@pytest.mark.parametrize(
    ("path", "old", "new", "key"),
    [
        ("m/script/job.yaml", "name: script", "name: mart", "name"),
        ("m/side/job.yaml", "files:", "dependencies: [{job: mart}]\nfiles:", "dependencies[0].job"),
        ("plugins/load.yaml", "plugintype: task", "plugintype: hook\nhooktype: pre", "task.name"),
    ],
    ids=["name", "circle", "plugin"],
)
@in_loop
async def test_a_plan_finds_errors_that_involve_unchanged_jobs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, old: str, new: str, key: str
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        await made.edit(path, old, new)
        done = await made.ask("job", "plan")
        assert (done.code, f" {key}: " in done.err) == (4, True), done.err
        if not path.startswith("plugins"):
            done, stored = await made.apply()
            assert (done.code, stored) == (4, set())


@in_loop
async def test_jobs_that_change_during_an_apply_are_sent_after_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        loop, batches_of, spec = asyncio.get_running_loop(), apply_command._batches, made.table.rows.jobs["p"]["late"]

        def after_another_apply(*given: Any) -> Any:
            monkeypatch.undo()
            asyncio.run_coroutine_threadsafe(made.agent.apply("late", namespace="m"), loop).result()
            return batches_of(*given)

        monkeypatch.setattr(apply_command, "_batches", after_another_apply)
        done, stored = await made.apply()
        assert (done.code, stored) == (0, ALL)
        assert made.table.rows.jobs["p"]["late"].spec == spec.spec
        url, specs = f"{P}/namespaces/m/jobs", [{"path": "a", "yaml": job_yaml("late")}]
        for name in ("late", "unknown"):
            assert await made.agent.refused("POST", url, {"specs": [], "unchanged": {name: "0"}}) == (
                409,
                "jobs_changed",
            )
        digest = msgspec.msgpack.decode(spec.verdict)[0]
        assert await made.agent.refused("POST", url, {"specs": specs, "unchanged": {"late": digest}}) == (
            422,
            "invalid",
        )


def test_all_jobs_are_sent_for_a_viewer(tmp_path: Path) -> None:
    write(tmp_path, FILES)
    folder = load_folder(tmp_path)
    me = says({"role": "viewer", "grants": ["viewer@*"]})
    with serving(me, says(project_body(folder)), problem(403, "no")) as server:
        assert len(read_jobs(Client([server.url]), folder, tmp_path).changed) == len(ALL)
    assert server.asked[-1].path.endswith("/unchanged")


@pytest.mark.parametrize("excess", [0, 1])
@in_loop
async def test_a_large_request_is_one_command_with_bounded_verdicts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, excess: int
) -> None:
    specs = [{"path": f"job{number}", "yaml": job_yaml(f"job{number}")} for number in range(201)]
    specs[0]["yaml"] += "metadata: {scheduler: {queue: unserved}}\n"
    async with prime(tmp_path) as agent:
        url, table = f"{P}/namespaces/n/jobs", agent.replica.table
        await agent.ok("POST", url, {"specs": specs[:2]})
        with_warning, plain = (len(row.verdict) for row in table.rows.jobs["p"].values())
        assert with_warning > plain
        monkeypatch.setattr(unchanged_jobs, "VERDICTS_BYTES_MAX", with_warning + 200 * plain - excess)
        limits = msgspec.structs.replace(table.rows.limits, bytes_max=table.bytes_used + 1)
        await agent.replica.propose(c.SetLimits(0, limits))  # a second command would be refused
        await agent.ok("POST", url, {"specs": specs})
        first, *others = table.rows.jobs["p"].values()
        assert (len(unchanged_jobs.stored_warnings([first])), bool(first.verdict)) == (0 if excess else 1, True)
        assert all(row.verdict for row in others)


@in_loop
async def test_checks_that_appear_beside_an_unchanged_job_reject_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        write(made.root, {"m/checked/checks/a.sql": ""})
        done, stored = await made.apply()
        assert (done.code, stored, "[allow: ignored_setting]" in done.err) == (4, set(), True)


@pytest.mark.parametrize("limit", ["", "VERDICT_BYTES_MAX", "VERDICTS_BYTES_MAX"])
@in_loop
async def test_many_warnings_do_not_make_a_job_count_as_updated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    if limit:
        monkeypatch.setattr(unchanged_jobs, limit, 2048)
    steps = {f"step{number}": {"task": "shell", "config": {"SCRIPT": "git log"}} for number in range(10)}
    job = json.dumps({"version": 3, "name": "old", "steps": steps})
    async with shop(tmp_path, monkeypatch) as made:
        write(made.root, {"m/old/job.yaml": job})
        await made.apply()
        done, stored = await made.apply()
        assert (done.code, stored) == (0, set())
        assert (done.err.count("[allow: ") >= 10, "`prime job validate`" in done.err) == (not limit, bool(limit))


@in_loop
async def test_the_project_file_is_an_invalid_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        codes = [(await made.ask("job", verb, "optimus.yaml")).code for verb in ("validate", "plan", "apply")]
        assert codes == [0, 4, 4]


@in_loop
async def test_the_graph_is_updated_without_a_reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        await made.agent.replica.propose(c.DeleteJob(0, "p", "n", "raw"))
        await made.agent.replica.propose(c.AdvanceTime(0))
        assert not made.table.is_behind


@pytest.mark.parametrize(
    "files",
    [
        {"m/load/job.yaml": SHELL_JOB.format("ls data") + "files: []"},
        {"m/load/job.yaml": SHELL_JOB.format("./load.sh") + "files: []", "m/load/assets/load.sh": "ls data"},
        {"m/load/job.yaml": SHELL_JOB.format("./load.sh") + "files: [load.sh]", "load.sh": "ls data"},
    ],
    ids=["script", "asset", "files"],
)
@in_loop
async def test_an_unchanged_job_is_rejected_for_data_that_was_added_to_its_project(
    files: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        write(made.root, files)
        before, _stored = await made.apply()
        write(made.root, {"data/a.csv": "1\n"})
        after, stored = await made.apply()
        assert (["unsent_file" in done.err for done in (before, after)], stored) == ([False, True], set())


@in_loop
async def test_an_unchanged_job_gets_the_project_once_that_has_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        write(made.root, {"m/load/job.yaml": SHELL_JOB.format("ls data >> load.log")})
        assert [(await made.apply())[1] for _ in range(2)] == [{"load"}, set()]
        write(made.root, {"data/a.csv": "1\n"})
        assert "(project)" in (await made.ask("job", "plan")).out
        assert [(await made.apply())[1] for _ in range(2)] == [{"load"}, set()]


@pytest.mark.parametrize(("line", "is_kept"), [("key.json", False), ("!key.json", True)])
@in_loop
async def test_an_applied_file_is_not_dropped_merely_because_git_ignores_it(
    line: str, is_kept: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        write(made.root, {"m/load/job.yaml": SHELL_JOB.format("make") + "files: [.]", "key.json": "{}"})
        await made.apply()
        write(made.root, {".gitignore": "key.json\n.idea/\n", ".idea/workspace.xml": ""})
        plan = await made.ask("job", "plan")
        refused, stored = await made.apply()
        assert (["key.json" in done.err and ".idea" not in done.err for done in (plan, refused)], stored) == (
            [True, True],
            set(),
        )
        write(made.root, {".primeignore": line})
        assert (await made.apply())[1] == {"load"}
        assert ("key.json" in json.dumps(await made.agent.ok("GET", f"{P}/jobs/load/code"))) == is_kept


@in_loop
async def test_files_keep_their_time_until_one_of_them_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with shop(tmp_path, monkeypatch) as made:
        times = []
        for path, old, new in (
            ("m/side/job.yaml", "big", "big"),
            ("m/side/job.yaml", "few", "many"),
            ("lib/a.py", "1", "2"),
        ):
            await made.edit(path, old, new)
            await made.apply("--force")
            times.append((await made.agent.service.catalog.job_blob(made.table.rows.jobs["p"]["side"])).files_ms)
        assert times[0] == times[1] < times[2]
