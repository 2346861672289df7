"""Measures the requests and the CPU time of an agent for each pod, with few pods and with ten times as many.

The API server and the scheduler are real, and no node matches the pods. All of them are pending for a while. The
benchmark then reports them as succeeded, as a node would, and the agent reads their logs and removes them.
The requests are those for pods, their logs and their Secrets, by the API server's own counters.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from kubernetes import client, config, watch

from agent.client.client import path
from tests.bench.runs.system import cpu_s
from tests.e2e.agents import AgentProcess
from tests.framework.kubernetes_cluster import real_cluster

RATIO_MAX: Final = 1.3
LIMIT_S: Final = 300  # for each phase of a round
_COUNTER: Final = re.compile(r"^apiserver_request_total\{(.*)\} (\S+)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Cost:
    """What one pod has cost."""

    requests: float
    cpu_ms: float


def main() -> int:
    """Measure and print. Return 1 if a pod among many costs more than `RATIO_MAX` times as much."""
    parser = argparse.ArgumentParser(prog="make bench NAME=pods", description=__doc__)
    parser.add_argument("--pods", type=int, default=100, help="of the small round (%(default)s)")
    parser.add_argument("--items", action="store_true", help="the pods are items of one run, not a run each")
    parser.add_argument("--pending", type=float, default=10, help="seconds for which all are pending (%(default)s)")
    options = parser.parse_args()
    with real_cluster() as cluster, tempfile.TemporaryDirectory(prefix="bench-pods-") as folder:
        config.load_kube_config(str(cluster.kubeconfig))
        settings = ("--executors", "kubernetes", "--slots", str(10 * options.pods), "--keep-ended", "1s")
        agent = AgentProcess(Path(folder) / "agent", *settings, environment={"KUBECONFIG": str(cluster.kubeconfig)})
        agent.start()
        try:
            agent.client().put(path("projects", "p"), {})
            rounds = ((10, 0), (options.pods, options.pending), (10 * options.pods, options.pending))
            _warm_up, few, many = (_round(agent, *one, items=options.items) for one in rounds)
        finally:
            agent.stop()
    requests, cpu = many.requests / few.requests, many.cpu_ms / few.cpu_ms
    print(f"ten times the pods cost {requests:.2f} times the requests and {cpu:.2f} times the CPU time for each")
    return int(max(requests, cpu) > RATIO_MAX)


def _round(agent: AgentProcess, pods: int, pending_s: float, *, items: bool) -> Cost:
    api, job = client.CoreV1Api(), f"pods-{pods}"
    _apply(agent, job, pods if items else 0)
    version = api.list_namespaced_pod("default", limit=1).metadata.resource_version
    began = _requests(api), cpu_s([agent.pid])
    with ThreadPoolExecutor(4) as threads:
        submitted = threads.map(agent.submit, [job] * (1 if items else pods))
        names, version = _until_all(api, version, pods, '"Unschedulable"')
        runs = list(submitted)
    time.sleep(pending_s / 2)  # the agent reads what the scheduler has reported
    before = _requests(api)
    time.sleep(pending_s / 2)
    idle = _requests(api) - before
    _succeed(api, names.pop())  # fails at once if the API server refuses it
    with ThreadPoolExecutor(4) as threads:
        ended = threads.map(lambda name: _succeed(api, name), names)
        _until_all(api, version, pods, '{"type":"DELETED"')
        list(ended)
    cost = Cost((_requests(api) - began[0]) / pods, 1000 * (cpu_s([agent.pid]) - began[1]) / pods)
    assert {agent.wait_final(run)["state"] for run in runs} == {"success"}
    if pending_s:
        figures = f"{cost.requests:.1f} requests and {cost.cpu_ms:.1f} ms for each"
        print(f"{pods} pods: {figures}; {idle} requests in {pending_s / 2:g} s while all were pending", flush=True)
    return cost


def _apply(agent: AgentProcess, name: str, items: int) -> None:
    task = {"name": "container", "executor": "kubernetes", "config": {"IMAGE": "busybox:1.36", "COMMAND": "true"}}
    for_each = {"for_each": {"values": list(map(str, range(items))), "at_once": items}} if items else {}
    job = {
        "version": 3,
        "name": name,
        "owner": "tests",
        "metadata": {"kubernetes": {"node_selector": {"benchmark": "no-node"}}},
        "task": {**task, **for_each},
    }
    specs = [{"path": f"{name}/job.yaml", "yaml": json.dumps(job)}]
    agent.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs})


def _until_all(api: client.CoreV1Api, version: str, count: int, text: str) -> tuple[set[str], str]:
    """Watch until the events of so many pods have contained a text. Return their names, and the version after them."""
    names = set[str]()
    events = api.list_namespaced_pod(
        "default", watch=True, resource_version=version, timeout_seconds=LIMIT_S, _preload_content=False
    )
    try:
        for line in watch.watch.iter_resp_lines(events):
            if text in line:
                about = json.loads(line)["object"]["metadata"]
                names.add(about["name"])
                if len(names) == count:
                    return names, about["resourceVersion"]
    finally:
        events.close()
    raise AssertionError(f"expected {count} pods with {text}, got {len(names)}")


def _succeed(api: client.CoreV1Api, name: str) -> None:
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    end = {"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}}
    task = {"name": "task", "state": end, "image": "busybox:1.36", "imageID": "", "ready": False, "restartCount": 0}
    status = {"status": {"phase": "Succeeded", "containerStatuses": [task]}}
    api.patch_namespaced_pod_status(name, "default", status, _preload_content=False).read()


def _requests(api: client.CoreV1Api) -> int:
    """Return the number of requests so far that can be an agent's: none of it changes a status or deletes a Secret."""
    call = api.api_client
    text = call.call_api(*call.param_serialize("GET", "/metrics", auth_settings=["BearerToken"])).read().decode()
    total = 0.0
    for labels, count in _COUNTER.findall(text):
        label = dict(re.findall(r'(\w+)="([^"]*)"', labels))
        of_pods = label["resource"] == "pods" and label["subresource"] in ("", "log")
        if of_pods or (label["resource"], label["verb"]) == ("secrets", "POST"):
            total += float(count)
    return round(total)


if __name__ == "__main__":
    sys.exit(main())
