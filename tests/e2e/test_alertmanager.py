"""The shipped Prometheus and Alertmanager files deliver alerts. With LONG=1, they also keep their real delays."""

from __future__ import annotations

import re
import shlex
import subprocess
from contextlib import contextmanager

import urllib3
import yaml

from tests.e2e.cluster import cluster
from tests.e2e.endpoint import taking
from tests.e2e.ports import free_ports
from tests.e2e.prometheus import CONFIGS, ROOT, programs, prometheus
from tests.framework.effort import effort
from tests.framework.packages import need
from tests.framework.waiting import until

HAS_DELAYS = effort(short=False, long=True)


@contextmanager
def alertmanager(folder, webhook):
    """Run Alertmanager on loopback, and yield its address."""
    need("prometheus-alertmanager", "prometheus-alertmanager")
    config = yaml.safe_load((CONFIGS / "alertmanager.yaml").read_text())
    config["receivers"][0]["webhook_configs"][0]["url"] = webhook
    if not HAS_DELAYS:
        config["route"]["group_wait"] = "0s"
    (folder / "alertmanager.yaml").write_text(yaml.safe_dump(config))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = ["prometheus-alertmanager", "--config.file=alertmanager.yaml", "--storage.path=alertmanager"]
    command += [f"--web.listen-address={address}", "--cluster.listen-address="]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            urllib3.request("GET", f"http://{address}/-/ready", retries=urllib3.Retry(10, backoff_factor=0.1))
            yield address
        finally:
            process.terminate()


def test_the_test_alert_of_the_guide_arrives_and_so_does_the_alert_of_a_stopped_cluster(tmp_path):
    def has_arrived(**labels):
        alerts = [alert for body in list(webhook.received) for alert in body["alerts"]]
        return any(alert["status"] == "firing" and labels.items() <= alert["labels"].items() for alert in alerts)

    with taking() as webhook, alertmanager(tmp_path, webhook.url) as address, cluster(tmp_path) as agents:
        webhook.opened.set()
        command = re.search(r"^\$ (amtool .*)", (ROOT / "docs/monitoring.md").read_text(), re.MULTILINE)[1]
        assert "localhost:9093" in command
        subprocess.run(shlex.split(command.replace("localhost:9093", address)), check=True)
        until(lambda: has_arrived(alertname="PrimeTest"), "the test alert arrives")

        token = agents.client().post("/api/v1/tokens", {"name": "prometheus", "role": "viewer"})["token"]
        urls = [member.url for member in agents.members]
        with prometheus(programs(), tmp_path, urls, token, alertmanager=address, has_delays=HAS_DELAYS) as server:
            until(lambda: server.values("sum(up)") == [3], "all agents are scraped")
            agents.stop()
            until(lambda: has_arrived(alertname="PrimeClusterDown", cluster="main"), "the alert arrives", 300)
