"""Two teams on three agents with small disks, under a real Prometheus. `ads` fills them, and `pay` keeps working."""

import json
import os
import re
import sys
from contextlib import ExitStack

import pytest

from agent.client.uploads import FileBody
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, wait_final
from tests.e2e.prometheus import programs, prometheus
from tests.framework.small_disk import small_disk
from tests.framework.waiting import until
from tests.plugins.attempts import write

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

MIB = 2**20
PROJECT = {
    "optimus.yaml": """\
project: {name: shop, config: {executor: process}}
namespaces: [{name: ads, job: {path: ads}}, {name: pay, job: {path: pay}}]
""",
    "ads/ads_jobs.py": f"""\
import prime

@prime.job(task={{"config": {{"INSTALL": "false", "PYTHON": "{sys.executable}"}}}})
def export():
    return bytes(7 * 2**20)
""",
    "ads/fetch/job.yaml": """\
version: 3
name: fetch
owner: ads
workdir: shared
task: {name: shell, config: {SCRIPT: head -c 12M /dev/zero > download; exit 1}}
""",
    "pay/check/job.yaml": """\
version: 3
name: check
owner: pay
params: {sheet: {type: file}}
artifacts: [report.bin]
task: {name: shell, config: {SCRIPT: "head -c 1M {{ .params.sheet.path }} > report.bin"}}
""",
}
JOBS = ("projects", "shop", "jobs")


class Shop:
    """The project on its cluster."""

    def __init__(self, cluster, root):
        self.cluster, self.root = cluster, root
        self.client = cluster.client()
        self.host = ("--host", cluster.members[0].url)
        write(root / "shop", PROJECT)
        applied = prime(*self.host, "job", "apply", folder=root / "shop")
        assert applied.code == 0, applied

    def run(self, job, **params):
        return wait_final(self.client, self.client.post((*JOBS, job, "runs"), {"params": params})["run"]["id"])

    def storage(self):
        return self.client.get(("cluster", "limits"))["storage"]

    def evictions(self, kind):
        return [agent["evictions"][kind] for agent in self.storage()]

    def check_a_sheet(self):
        """Upload a file, let `ads` export once more before its run starts, and return the run."""
        (sheet := self.root / "sheet.bin").write_bytes(os.urandom(2 * MIB))
        upload = self.client.upload((*JOBS, "check", "uploads"), FileBody(sheet))
        self.run("export")
        run = self.run("check", sheet=upload)
        assert run["state"] == "success"
        return run

    def artifacts(self, run):
        found = self.client.get(("runs", run["id"], "artifacts"))["artifacts"]
        return [file["path"] for attempt in found for file in attempt["files"]]

    def warnings(self):
        """Return the job and kind of each early eviction in the agents' logs."""
        lines = (line for member in self.cluster.members for line in member.log.read_text().splitlines())
        entries = [json.loads(line) for line in lines if line.startswith("{")]
        return {(entry["job"], entry["kind"]) for entry in entries if entry["level"] == "warning" and "limit" in entry}


@pytest.fixture
def shop(tmp_path):
    cluster = Cluster(tmp_path)
    with ExitStack() as stack:
        for member in cluster.members:
            stack.enter_context(small_disk(member.data_dir, 200)).chmod(0o700)
            member.options += ("--log-format", "json")
        stack.callback(cluster.stop)
        cluster.start()
        yield Shop(cluster, tmp_path)


def test_prometheus_alerts_first_and_the_smaller_team_keeps_its_uploads_and_artifacts(shop):
    token = shop.client.post("/api/v1/tokens", {"name": "prometheus", "role": "viewer"})["token"]
    urls = [member.url for member in shop.cluster.members]
    with prometheus(programs(), shop.root, urls, token, has_delays=False) as server:
        while max(agent["used"]["disk"] for agent in shop.storage()) <= 0.81:
            assert shop.run("export")["state"] == "success"
        until(lambda: server.values('ALERTS{alertname="PrimeEvictionNear",alertstate="firing"}'), "the alert fires")
        assert shop.evictions("result") == [0, 0, 0]

        reports = []
        for _ in range(3):
            for job in ("export", "fetch", "export", "fetch"):
                shop.run(job)
            reports.append(shop.check_a_sheet())
        assert [shop.artifacts(run) for run in reports] == [["report.bin"]] * 3
        assert shop.evictions("artifact") == shop.evictions("upload") == [0, 0, 0]
        assert {("export", "result"), ("fetch", "workspace")} <= shop.warnings()
        for query in (
            'prime_storage_evictions_total{kind="workspace"} > 0',
            'prime_storage_bytes{scope="shop/pay",kind="upload"} > 0',
        ):
            until(lambda query=query: server.values(query), query)
    assert len(re.findall(r"shop/ads +\d", prime(*shop.host, "cluster", "limits").out)) == 3
