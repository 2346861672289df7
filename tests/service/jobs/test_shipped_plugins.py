"""Shipped plugins on an agent: who wins, what a run keeps, and mixed clusters."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from agent.jobspec.file_archive import pack
from agent.plugins import shipped
from agent.service.auth.caller import ANONYMOUS
from agent.service.context import JobFile, RunRequest
from agent.services import Service
from agent.store.blob_references import blob_references
from agent.store.blobs import name_of
from tests.api.harness import in_loop, prime

PROJECT = "/api/v1/projects/p"
TASK = "version: 3\nname: hello\nowner: me\ntask: {name: python}\n"
HOOK = "version: 3\nname: hello\nowner: me\ntask: {name: shell, config: {SCRIPT: x}}\nhooks: [{name: python}]\n"
OWN = "name: python\nplugintype: task\nexecutor: process\ncommand: exit 0\n"


def spec(text: str) -> dict[str, str]:
    return {"path": "job.yaml", "yaml": text}


@in_loop
async def test_a_run_keeps_the_shipped_programs_when_the_project_gets_its_own_plugin_p1(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:

        async def blobs_of_a_run() -> set[str]:
            run = agent.replica.table.rows.runs[(await agent.ok("POST", f"{PROJECT}/jobs/hello/runs", {}))["run"]["id"]]
            return set(blob_references("bundle", agent.service.context.blobs.get(run.bundle)))

        await agent.ok("POST", f"{PROJECT}/namespaces/n/jobs", {"specs": [spec(TASK)]})
        stored = {digest: agent.service.context.blobs.get(digest).decode() for digest in await blobs_of_a_run()}
        assert stored == shipped()["python"].sources
        await agent.ok("POST", f"{PROJECT}/plugins", {"plugins": [spec(OWN)]})
        assert await blobs_of_a_run() == set()


@in_loop
async def test_a_majority_has_all_blobs_of_a_job_and_of_a_run_before_they_are_accepted_p1(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        held: set[str] = set()

        async def spread(digests: Sequence[str]) -> None:
            held.update(digests)

        service, archive = Service(replace(agent.service.context, spread=spread)), pack({"lib/a.py": b"1"}, ())[0]
        archives = {name_of(archive): archive}
        file = JobFile(
            "job.yaml", f"{TASK}files: [lib]", {"main.py": b"2"}, (), (), {"lib": name_of(archive)}, archives
        )
        await service.applier.put_jobs("p", "n", [file])
        job, (deployed,) = service.catalog.job("p", "hello"), service.rollbacks.deployments("p", ANONYMOUS.rights)
        assert held == {job.spec, job.source, deployed.undo, name_of(b"2"), *archives}
        held.clear()
        await service.runs.submit("p", "hello", RunRequest(), ANONYMOUS)
        assert held > {name_of(b"2"), *archives, *(shipped()["python"].sources or ())}
