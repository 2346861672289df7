"""The overview names the jobs that keep an earlier release's defaults."""

import json

from playwright.sync_api import expect

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.releases.installations import Installation, unpack_earlier


def apply(agent, names, **options):
    job = {"version": 3, "owner": "tests", "task": {"name": "shell", "config": {"SCRIPT": "true"}}}
    specs = [{"path": f"{name}/job.yaml", "yaml": json.dumps(job | {"name": name})} for name in names]
    agent.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs, **options})


def test_the_note_lasts_until_the_last_job_is_applied(page, tmp_path):
    agent = AgentProcess(tmp_path / "data", "--executors", "process")
    agent.prefix = Installation(unpack_earlier(tmp_path, "5bb61477")).prefix()
    agent.start()
    try:
        apply(agent, ["export", "report"])
        agent.stop()
        agent.prefix = []
        agent.start()

        note = page.get_by_role("region", name="Old defaults")
        for remaining in (["export", "report"], ["report"]):
            page.goto(f"{agent.url}/ui/")
            expect(page.get_by_role("heading", level=1)).to_have_text("All jobs are healthy")
            expect(note.get_by_role("link")).to_contain_text(remaining)
            expect(note.get_by_role("link")).to_have_count(len(remaining))
            apply(agent, remaining[:1], accept_defaults=True)
        page.reload()
        expect(page.get_by_role("heading", level=1)).to_be_visible()
        expect(note).to_have_count(0)
        page.goto("about:blank")
    finally:
        agent.leave()
