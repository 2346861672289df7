"""A job that depends on many similar ones by a pattern, while the project changes."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.cli.project import SHELL, Prime, shell_job
from tests.e2e.agents import AgentProcess

PATTERN = 'dependencies: [{job: "ingest.*"}]\n'


def edges(ask: Prime, *words: str) -> list[tuple[str, str, str]]:
    planned = ask("job", "plan", "-o", "json", *words).json()
    assert [job["changes"] for job in planned["jobs"]] == [[]] * len(planned["jobs"])
    return [(one["effect"], one["on"].partition("/")[2], one["resource"]) for one in planned["dependencies"]]


def upstreams(ask: Prime) -> list[str]:
    return [one["job"] for one in ask("job", "show", "join", "-o", "json").json()["spec"]["dependencies"]]


def test_a_pattern_follows_the_jobs_of_the_folder(applied: Prime, folder: Path) -> None:
    ask, written = applied, folder / "written"
    for name in ("ingest.a", "ingest.b"):
        shell_job(folder, name, f"echo {name} >> {written}")
    shell_job(folder, "join", f"echo join >> {written}", PATTERN)
    assert edges(ask) == [("added", "ingest.a", "ingest.*"), ("added", "ingest.b", "ingest.*")]
    assert ask("job", "apply").code == 0
    assert ask("job", "plan").code == 0
    assert "join" not in ask("job", "apply").err.partition("stored")[2]

    shell_job(folder, "ingest.c", f"echo ingest.c >> {written}")
    shutil.rmtree(folder / "jobs/ingest.a")
    assert "reapply join" in ask("job", "apply", "jobs/ingest.c").err
    assert upstreams(ask) == ["ingest.a", "ingest.b"]
    assert edges(ask, "--prune") == [("added", "ingest.c", "ingest.*"), ("removed", "ingest.a", "ingest.*")]
    assert "+ join depends on ingest.c: ingest.*" in ask("job", "plan").out
    assert ask("job", "apply", "--prune", "--yes").code == 0
    assert ask("job", "run", "join", "--upstream", "--wait").code == 0
    *loads, last = written.read_text().split()
    assert (sorted(loads), last) == (["ingest.b", "ingest.c"], "join")

    project = folder.parent.name
    drawn = ask("job", "graph", "join", "--fold", "ingest.*").out
    assert drawn == f"{project}/ingest.* (2 jobs)\n`- {project}/join\n"
    assert ask("job", "graph", "--fold", "other.*").code == 2

    for name in ("ingest.b", "ingest.c"):
        shutil.rmtree(folder / "jobs" / name)
    assert (ask("job", "validate").code != 0, ask("job", "apply").code) == (True, 4)
    assert upstreams(ask) == ["ingest.b", "ingest.c"]


def test_without_a_folder_a_pattern_matches_the_applied_jobs_and_those_of_the_request(agent: AgentProcess) -> None:
    def apply(**jobs: str) -> None:
        specs = [
            {"path": name, "yaml": SHELL.format(name=name.replace("_", "."), script="true") + extra}
            for name, extra in jobs.items()
        ]
        agent.client().post(["projects", "direct", "namespaces", "n", "jobs"], {"specs": specs})

    apply(ingest_a="")
    apply(join=PATTERN, ingest_b="")
    spec = agent.client().get(["projects", "direct", "jobs", "join"])["spec"]
    assert [one["job"] for one in spec["dependencies"]] == ["ingest.a", "ingest.b"]
