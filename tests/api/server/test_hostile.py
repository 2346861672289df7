"""Input that is made to do harm, sent to a whole agent: names that lead elsewhere, and little that becomes much."""

from __future__ import annotations

import gzip
import json
import resource
import time
import zlib
from pathlib import Path
from urllib.parse import quote

import pytest

from agent.api import app
from agent.jobspec.template import budget
from tests.api.asking import JOBS, MIB, send
from tests.api.harness import Prime, in_loop, job_yaml, prime

CANARY = "canary-5b1f"
PLUGINS = "/api/v1/projects/p/plugins"
PLUGIN = "name: {name}\nplugintype: hook\npluginversion: v1\nimage: none\nhooktype: pre\nexecutor: mock\n"
ELSEWHERE = ("..", "../..", "../canary", "../../canary", "/etc/passwd", "a/../../../canary", "..\\canary", "a\0b", ".")


async def nothing_gives(agent: Prime, method: str, path: str, sent: object = None) -> None:
    """The request is refused, as a mistake of the client's, and tells nothing of what lies beside."""
    async with agent.client.request(method, path, json=sent) as response:
        text = await response.text()
    assert 400 <= response.status < 500, (method, path, response.status, text)
    assert CANARY not in text


@in_loop
async def test_p8_no_name_leads_out_of_the_folder_that_it_stands_for(tmp_path: Path) -> None:
    """A name in a URL, in a body, in YAML; as it is and quoted, once and twice."""
    data = tmp_path / "data"
    data.mkdir()
    (tmp_path / "canary").write_text(CANARY)
    async with prime(data) as agent:
        await agent.apply()
        run = await agent.submit()
        await agent.ended(run["id"])
        before = {path.relative_to(tmp_path) for path in tmp_path.iterdir()}
        for name in ELSEWHERE:
            for shown in (quote(name, safe=""), quote(quote(name, safe=""), safe="")):
                await nothing_gives(agent, "GET", f"/api/v1/runs/{shown}/instances/container/logs")
                await nothing_gives(agent, "GET", f"/api/v1/runs/{run['id']}/instances/{shown}/logs")
                await nothing_gives(agent, "GET", f"/api/v1/runs/{run['id']}/assets?instance={shown}")
                await nothing_gives(agent, "GET", f"/api/v1/projects/{shown}/jobs/{shown}")
                await nothing_gives(agent, "PUT", f"/api/v1/projects/p/secrets/{shown}", {"value": "x"})
                await nothing_gives(agent, "PUT", f"/api/v1/projects/{shown}", {})
            asset = {"path": "a/job.yaml", "yaml": job_yaml("a"), "assets": {name: "eA=="}}
            await nothing_gives(agent, "POST", JOBS, {"specs": [asset]})
            await nothing_gives(agent, "POST", JOBS, {"specs": [{"path": "a", "yaml": job_yaml(json.dumps(name))}]})
            plugin = {"path": "a", "yaml": PLUGIN.format(name=json.dumps(name))}
            await nothing_gives(agent, "POST", PLUGINS, {"plugins": [plugin]})
        assert {path.relative_to(tmp_path) for path in tmp_path.iterdir()} == before


ALIASES = "x0: &x0 [a, a, a, a, a, a, a, a, a, a]\n" + "".join(
    f"x{n}: &x{n} [{', '.join([f'*x{n - 1}'] * 10)}]\n" for n in range(1, 12)
)
LOOP = """{{ define "a" }}{{ template "a" }}{{ template "a" }}{{ end }}{{ template "a" }}"""
WIDE = """{{ define "a" }}{{ printf "%999999d" 1 }}{{ end }}""" + """{{ template "a" }}""" * 20
ALERTS = ", ".join(["{on: sla_miss, channels: ['slack://c'], config: {duration: 1h}}"] * 99)
ENDPOINTS = ", ".join(["{url: 'http://h'}"] * 5000)
BOMBS = {
    "with its aliases expanded": job_yaml("bomb") + ALIASES,
    "deeper than": job_yaml("bomb") + "x: " + "[" * 100_000,
    "template depth": job_yaml("bomb", SCRIPT=LOOP),
    "text longer than": job_yaml("bomb", SCRIPT=WIDE),
    "too many different notifications": job_yaml("bomb")
    + f"behavior: {{notify: [{ALERTS}], webhook: [{{on: sla_miss, endpoints: [{ENDPOINTS}]}}]}}",
}


@pytest.mark.parametrize("reason", BOMBS)
@in_loop
async def test_p12_a_small_job_does_not_become_a_large_one(tmp_path: Path, reason: str) -> None:
    """It is refused with a reason, in little time."""
    async with prime(tmp_path) as agent:
        began_s = time.process_time()
        sent = {"specs": [{"path": "bomb/job.yaml", "yaml": BOMBS[reason]}]}
        status, answer = await agent.call("POST", JOBS, sent)
        assert (status, answer["code"]) == (422, "spec_invalid")
        assert reason in answer["detail"]
        assert time.process_time() - began_s < 30


@in_loop
async def test_p12_a_job_whose_webhooks_make_much_work_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "STEPS_MAX", 1000)
    headers = ", ".join(f"H{n}: '{{{{ .proj.X }}}}'" for n in range(100))
    endpoint = f"{{url: 'http://h', headers: {{{headers}}}}}"
    text = job_yaml("bomb") + f"behavior: {{webhook: [{{on: failure, endpoints: [{endpoint}]}}]}}"
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {"variables": {"X": "x"}})
        status, answer = await agent.call("POST", JOBS, {"specs": [{"path": "bomb/job.yaml", "yaml": text}]})
        assert (status, "too many steps" in answer["detail"]) == (422, True), answer


@in_loop
async def test_p12_what_is_packed_counts_as_it_is_unpacked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with prime(tmp_path) as agent:
        packer = zlib.compressobj(1, wbits=zlib.MAX_WBITS | 16)
        bomb = b"".join(packer.compress(bytes(MIB)) for _ in range(100)) + packer.flush()
        assert len(bomb) < MIB
        began_kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        assert await send(agent, "POST", PLUGINS, bomb, Content_Encoding="gzip") == (413, "too_large")
        assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - began_kib < 64 * 1024
    monkeypatch.setattr(app, "LARGE_WAIT_S", 0.01)
    monkeypatch.setattr(app, "LARGE_BODIES_MAX", 0)
    async with prime(tmp_path / "other") as agent:
        assert await send(agent, "POST", JOBS, gzip.compress(b"{}"), Content_Encoding="gzip") == (429, "overloaded")
