"""Three agents under a real Prometheus, with the configuration, the alerts and the dashboard that prime comes with."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest
import urllib3
import yaml
from prometheus_client.parser import text_string_to_metric_families

from agent.api.metric_definitions import MEASURES
from agent.client.client import Client, path
from tests.e2e.cluster import Cluster, Member, submit, wait_final
from tests.e2e.prometheus import CONFIGS, ROOT, Prometheus, programs, prometheus
from tests.framework import certificates
from tests.framework.waiting import until

RULES_BY_FILE: Final = {
    name: yaml.safe_load((CONFIGS / f"{name}.yaml").read_text())["groups"][0]["rules"]
    for name in ("alerts", "problem-alerts")
}
RULES: Final = [rule for rules in RULES_BY_FILE.values() for rule in rules]
DASHBOARD: Final = json.loads((ROOT / "deploy" / "grafana" / "prime.json").read_text())
QUERIES: Final = [one["expr"] for panel in DASHBOARD["panels"] for one in panel.get("targets", ())]
WITH_TABLE: Final = """\
schedule: {start_date: "2024-01-01", end_date: "2024-01-03", interval: "0 2 * * *"}
writes: [orders]
"""
SELECTOR: Final = re.compile(r"\b(?:prime_|process_|up\b)\w*(?:\{[^}]*\})?")


@dataclass(frozen=True, slots=True)
class Watched:
    cluster: Cluster
    tools: Path
    token: str
    prometheus: Prometheus


@pytest.fixture(scope="module")
def tools() -> Path:
    return programs()


@pytest.fixture(scope="module")
def watched(tools: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    """A cluster with everything that has metrics, and its Prometheus."""
    root = tmp_path_factory.mktemp("watched")
    (root / "archive").mkdir()
    (root / "backups").mkdir()
    certificate, key = certificates.make(root, days=10)
    cluster = Cluster(root)
    for one in cluster.members:
        database, archive = f"sqlite:///{root}/runs.db", f"file://{root}/archive"
        one.options += ("--database", database, "--log-archive", archive, "--log-format", "json")
        one.options += ("--tls-cert", str(certificate), "--tls-key", str(key), "--backup-to", str(root / "backups"))
    patch = pytest.MonkeyPatch()
    patch.setenv("SSL_CERT_FILE", str(certificate))  # whom tests and Prometheus trust
    try:
        cluster.start()
        token = cluster.client().post("/api/v1/tokens", {"name": "prometheus", "role": "viewer"})["token"]
        cluster.client().put(path("projects", "p"), {"config": {"pool.one": "1"}})
        cluster.members[0].apply("hello", "echo hello")
        cluster.members[0].apply("load", "true", extra=WITH_TABLE)
        cluster.client().post(path("replays"), {"project": "p", "job": "load", "start": "2024-01-02T02:00:00Z"})
        with prometheus(tools, root, [one.url for one in cluster.members], token) as server:
            yield Watched(cluster, tools, token, server)
    finally:
        cluster.stop()
        patch.undo()


def promtool(tools: Path, *arguments: str, given: str = "") -> None:
    done = subprocess.run(
        [str(tools / "promtool"), *arguments], input=given, capture_output=True, text=True, check=False, cwd=CONFIGS
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("name", RULES_BY_FILE)
def test_each_alert_fires_when_it_should_and_only_then(tools: Path, name: str) -> None:
    promtool(tools, "check", "rules", f"{name}.yaml")
    promtool(tools, "test", "rules", f"{name}_test.yaml")
    promtool(tools, "check", "config", "--syntax-only", "prometheus.yaml")
    cases, *_outages = yaml.safe_load((CONFIGS / f"{name}_test.yaml").read_text())["tests"]
    (fired,) = cases["promql_expr_test"]
    named = {re.findall('"(.*?)"', one["labels"])[0] for one in fired["exp_samples"]}
    assert named == {rule["alert"] for rule in RULES_BY_FILE[name]}


def test_what_is_scraped_is_what_is_documented(watched: Watched) -> None:
    for one in watched.cluster.members:
        headers = {"Authorization": f"Bearer {watched.token}"}
        text = urllib3.request("GET", f"{one.url}/metrics", headers=headers, timeout=30).data.decode()
        promtool(watched.tools, "check", "metrics", given=text)
        names = {
            f"{family.name}_total" if family.type == "counter" else family.name
            for family in text_string_to_metric_families(text)
        }
        assert {name for name in names if not name.startswith("process_")} == set(MEASURES)


@pytest.fixture
def _watcher(watched: Watched, tmp_path: Path) -> Iterator[None]:
    """A watcher for one test. It would outlive its agent, so it is stopped afterwards."""
    client = watched.cluster.client()
    watched.cluster.members[0].apply(
        "ingest", "true", behavior="max_active_runs: 1", extra=f"trigger: {{files: '{tmp_path}/*.csv'}}\n"
    )
    yield
    client.post(path("projects", "p", "schedules", "disable"), {"jobs": ["ingest"], "reason": "the test has ended"})
    for run in client.get(path("runs"), project="p", job="ingest--watch", consistent=True)["runs"]:
        wait_final(client, run["id"])


@pytest.mark.usefixtures("_watcher")
def test_all_targets_are_up_and_every_query_of_the_dashboard_and_the_alerts_has_data(watched: Watched) -> None:
    server, client = watched.prometheus, watched.cluster.client()
    shown = {one.replace("$__rate_interval", "1m").replace("$cluster", ".*") for one in QUERIES}
    selected = {selector for rule in RULES for selector in SELECTOR.findall(rule["expr"])}
    empty = shown | selected

    def has_data() -> bool:
        """Rates take news between two scrapes: so something goes on happening."""
        wait_final(client, submit(client, "hello", ""))
        stranger = {"Authorization": "Basic nobody"}  # a wrong token would be one of few tries
        urllib3.request("GET", f"{watched.cluster.members[0].url}/api/v1/runs", headers=stranger, timeout=30)
        empty.difference_update([one for one in empty if server.values(one)])
        return not empty

    until(has_data, f"data for {empty}")
    # A scrape fails after a second, and a rule has no health before its first evaluation.
    until(lambda: [one["health"] for one in server.get("targets")["activeTargets"]] == ["up"] * 3, "all are up")
    until(lambda: all(one["health"] != "unknown" for one in rules_of(server)), "evaluated")
    rules = rules_of(server)
    assert len(rules) == len(RULES)
    assert [one["lastError"] for one in rules if one["health"] != "ok"] == []
    assert [one["name"] for one in rules if one["state"] == "firing"] == []


def rules_of(server: Prometheus) -> list[dict[str, Any]]:
    return [rule for group in server.get("rules")["groups"] for rule in group["rules"]]


def lines(member: Member) -> list[dict[str, Any]]:
    """What an agent has logged."""
    return [json.loads(line) for line in member.text.splitlines()]


def test_a_request_has_one_id_in_the_logs_of_all_agents_that_work_for_it(watched: Watched) -> None:
    leader = watched.cluster.leader()
    asked = watched.cluster.others(leader)[0]
    headers = {"X-Request-Id": "of-this-test", "Content-Type": "application/json"}
    url = f"{asked.url}{path('projects', 'p', 'jobs', 'hello', 'runs')}"
    answer = urllib3.request("POST", url, headers=headers, body=b"{}", timeout=30)
    assert (answer.status, answer.headers["X-Request-Id"]) == (202, "of-this-test")
    run = answer.json()["run"]["id"]
    Client([asked.url]).get(path("runs", run))
    told = {one: [line for line in lines(one) if line.get("request") == "of-this-test"] for one in (leader, asked)}
    assert [line["message"] for line in told[leader]] == ["a write was forwarded here"]
    written, answered = told[asked]
    assert (written["message"], written["run"]) == ("written", run)
    assert (answered["message"], answered["status"], answered["principal"]) == ("answered", 202, "anonymous")
    assert watched.token not in "".join(one.text for one in watched.cluster.members)
