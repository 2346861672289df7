"""The Helm chart gives what the Kustomize files give, and its options fit together."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from agent import __version__
from agent.config.sources import gather
from agent.jobspec.timing import duration
from executors.pods.kubernetes_templates import read_templates
from tests.e2e.prometheus import programs
from tests.executors.pods.rules import restricted
from tests.framework.network_policies import Pod, open_ports

ROOT = Path(__file__).parents[2]
CHART, PLAIN = ROOT / "deploy/helm/prime", ROOT / "deploy/kubernetes"
OWN_SETTINGS = 'slots = 3\nkubernetes-pod-template = "/etc/prime/pod.yaml"\n'
Objects = dict[tuple[str, str], Any]  # by kind and name

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]  # helm may be installed first


def helm(values: dict[str, Any], release: str = "prime", chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    command = [ROOT / "scripts/helm", "template", release, chart, "--namespace", release, "--values", "-"]
    given = json.dumps({"image": {"repository": "example/prime"}, **values})
    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)
    if done.returncode == 127:
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)("neither helm nor micromamba is on PATH")
    return done


def by_name(text: str) -> Objects:
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(text) if one}


def rendered(values: dict[str, Any], release: str = "prime") -> Objects:
    done = helm(values, release)
    assert done.returncode == 0, done.stderr
    return by_name(done.stdout)


def comparable(objects: Objects) -> Objects:
    """Remove from pods what each tool sets in its own way."""
    for pod in (one["spec"]["template"] for (kind, _), one in objects.items() if kind in ("StatefulSet", "Deployment")):
        pod["metadata"]["annotations"].pop("checksum/settings", None)
        (agent,) = pod["spec"]["containers"]
        del agent["image"]
        agent["env"] = {one["name"]: one.get("value") or one["valueFrom"] for one in agent["env"]}
        if "PRIME_DRAIN_TIME" in agent["env"]:
            agent["env"]["PRIME_DRAIN_TIME"] = drain = duration.parse(agent["env"]["PRIME_DRAIN_TIME"])
            assert (
                pod["spec"].pop("terminationGracePeriodSeconds") >= drain.total_seconds() + 90
            )  # only Helm can compute it
    return objects


@pytest.mark.parametrize("ephemeral", [False, True])
def test_the_chart_gives_the_objects_of_the_kustomize_files(*, ephemeral: bool) -> None:
    files = [PLAIN / "executor-rbac.yaml"]
    for folder in (PLAIN, PLAIN / "ephemeral")[: 1 + ephemeral]:
        files += [folder / name for name in yaml.safe_load((folder / "kustomization.yaml").read_text())["resources"]]
    plain = by_name("\n---\n".join(file.read_text() for file in files))
    del plain["Namespace", "prime"]
    chart = rendered({"ephemeral": {"enabled": ephemeral}})
    settings = tomllib.loads(chart.pop(("ConfigMap", "prime-settings"))["data"]["prime.toml"])
    assert settings == tomllib.loads((PLAIN / "prime.toml").read_text())
    for kind in ("Role", "RoleBinding"):
        plain[kind, "prime-executor"]["metadata"]["namespace"] = settings["kubernetes-namespace"]
    assert comparable(chart) == comparable(plain)


def test_the_chart_has_the_version_of_prime() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)


def test_with_all_options_the_objects_are_valid_and_find_each_other() -> None:
    placed = {"nodeSelector": {"pool": "data"}, "tolerations": [{"key": "data", "operator": "Exists"}]}
    values = {
        "image": {"repository": "example/prime", "tag": "7", "pullSecrets": ["registry"]},
        "agents": {"storageClass": "fast", **placed},
        "ephemeral": {"enabled": True, **placed},
        "volumes": [{"name": "share", "persistentVolumeClaim": {"claimName": "share"}}],
        "volumeMounts": [{"name": "share", "mountPath": "/share"}],
        "env": [{"name": "TZ", "value": "UTC"}],
        "serviceAccountAnnotations": {"role": "data"},
        "ingress": {
            "enabled": True,
            "host": "a.example",
            "tlsSecret": "tls",
            "className": "c",
            "controllerNamespace": "in",
        },
        "serviceMonitor": {"enabled": True, "prometheusNamespace": "watch"},
        "networkPolicy": {"httpFrom": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]},
    }
    objects = rendered(values, "data")
    monitor, service = objects.pop(("ServiceMonitor", "data"))["spec"], objects["Service", "data"]
    for one in objects.values():
        kubernetes_validate.validate(one, kubernetes_validate.latest_version(), strict=True)
    assert all(name.startswith("data") for _kind, name in objects)
    assert "prime-agents" not in json.dumps(list(objects.values()))
    (port,) = service["spec"]["ports"]
    assert (monitor["selector"]["matchLabels"], monitor["endpoints"][0]["port"]) == (
        service["metadata"]["labels"],
        port["name"],
    )
    backend = objects["Ingress", "data"]["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]
    assert backend == {"name": "data", "port": {"name": port["name"]}}
    assert (
        tomllib.loads(objects["ConfigMap", "data-settings"]["data"]["prime.toml"])["public-url"] == "https://a.example"
    )
    _own, *namespaces, _block = objects["NetworkPolicy", "data"]["spec"]["ingress"][1]["from"]
    assert [one["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"] for one in namespaces] == [
        "in",
        "watch",
    ]
    assert objects["Deployment", "data-ephemeral"]["spec"]["template"]["spec"]["nodeSelector"] == {"pool": "data"}
    for workload in (objects["StatefulSet", "data"], objects["Deployment", "data-ephemeral"]):
        pod = workload["spec"]["template"]["spec"]
        assert (pod["volumes"][-1:], pod["containers"][0]["volumeMounts"][-1:]) == (
            values["volumes"],
            values["volumeMounts"],
        )


def test_only_the_namespaces_of_tasks_reach_their_port_and_they_reach_no_other() -> None:
    objects = rendered({"taskNamespaces": ["a", "b"], "taskPort": 7000, "ephemeral": {"enabled": True}}, "data")
    policies = [one for (kind, _name), one in objects.items() if kind == "NetworkPolicy"]
    templates = (
        objects[key]["spec"]["template"] for key in (("StatefulSet", "data"), ("Deployment", "data-ephemeral"))
    )
    pods = {one["metadata"]["labels"]["app.kubernetes.io/name"]: one for one in templates}
    agent, ephemeral = (Pod("data", one["metadata"]["labels"]) for one in pods.values())
    reached = {name: open_ports(policies, Pod(name, {}), agent) for name in ("a", "b", "c", "data")}
    assert reached == {"a": {7000}, "b": {7000}, "c": set(), "data": {9100}}
    assert open_ports(policies, Pod("a", {}), ephemeral) == set()
    assert open_ports(policies, agent, ephemeral) == {7000, 9100, 9101}
    (port,) = objects["Service", "data-tasks"]["spec"]["ports"]
    for (container,) in (one["spec"]["containers"] for one in pods.values()):
        assert {"name": port["targetPort"], "containerPort": port["port"]} in container["ports"]
        address = {"name": "PRIME_KUBERNETES_TASK_ADDRESS", "value": "data-tasks.$(POD_NAMESPACE).svc:7000"}
        assert address in container["env"]


def test_agents_read_the_pod_templates_of_the_values_which_can_meet_the_level_restricted(tmp_path: Path) -> None:
    task = {"name": "task", "volumeMounts": [{"name": "share", "mountPath": "/share"}]}
    common = {"securityContext": {"runAsUser": 7}, "volumes": [{"name": "share", "emptyDir": {}}], "containers": [task]}
    named = {"gpu": {"spec": {"runtimeClassName": "nvidia"}}}
    values = {"restrictedPods": True, "podTemplate": {"spec": common}, "podTemplates": named, "agents": {"slots": 40}}
    for name, text in rendered(values)["ConfigMap", "prime-settings"]["data"].items():
        (tmp_path / name).write_text(text.replace("/etc/prime", str(tmp_path)))
    found = gather({}, {"PRIME_DATA_DIR": str(tmp_path)}, tmp_path / "prime.toml")
    assert (list(found.errors), found.config.slots) == ([], 40)
    pod = read_templates(found.config.kubernetes_pod_template, dict(found.config.kubernetes_pod_templates))["gpu"]
    assert restricted(pod) == ""
    assert (pod["spec"]["runtimeClassName"], pod["spec"]["securityContext"]["runAsUser"]) == ("nvidia", 7)
    assert pod["spec"]["containers"][0]["volumeMounts"] == task["volumeMounts"]


def test_an_upgrade_that_reuses_the_values_of_an_earlier_chart_gets_the_port() -> None:
    objects = rendered(
        dict.fromkeys(("taskPort", "runAsRoot", "restrictedPods", "podTemplate", "podTemplates", "volumes"))
    )
    assert objects == rendered({})
    assert objects == rendered(dict.fromkeys(("backup", "recovery", "prometheusRule")))


def test_agents_without_root_meet_the_level_restricted_and_run_no_local_tasks(tmp_path: Path) -> None:
    objects = rendered({"runAsRoot": False, "ephemeral": {"enabled": True}})
    for key in (("StatefulSet", "prime"), ("Deployment", "prime-ephemeral")):
        assert restricted(objects[key]["spec"]["template"]) == ""
    assert tomllib.loads(objects["ConfigMap", "prime-settings"]["data"]["prime.toml"])["executors"] == ["kubernetes"]
    assert "WARNING" not in notes({"runAsRoot": False}, tmp_path)
    assert "runAsRoot" in notes({"runAsRoot": False, "settings": 'executors = ["process"]'}, tmp_path)


def test_settings_that_name_slots_and_a_template_keep_them() -> None:
    files = rendered({"settings": OWN_SETTINGS})["ConfigMap", "prime-settings"]["data"]
    assert tomllib.loads(OWN_SETTINGS).items() <= tomllib.loads(files["prime.toml"]).items()


@pytest.mark.parametrize(
    ("values", "key"),
    [
        ({"image": {}}, "image.repository"),
        ({"agents": {"replicas": 1}}, "agents.replicas"),
        ({"taskPort": 9100}, "taskPort"),
        ({"runAsRoot": "maybe"}, "runAsRoot"),
        ({"restrictedPods": "maybe"}, "restrictedPods"),
        ({"podTemplate": {"spec": {}}, "settings": OWN_SETTINGS}, "podTemplate"),
        ({"ingress": {"enabled": True, "controllerNamespace": "in"}}, "ingress.host"),
        ({"ingress": {"enabled": True, "host": "a.example"}}, "ingress.controllerNamespace"),
        ({"backup": {"to": "/b"}, "settings": 'backup-to = "/c"'}, "backup.to"),
        ({"serviceMonitor": {"enabled": True}}, "serviceMonitor.prometheusNamespace"),
    ],
)
def test_values_that_cannot_work_are_refused_by_name(values: dict[str, Any], key: str) -> None:
    done = helm(values)
    assert (done.returncode, key in done.stderr) == (1, True)


# -- on call -----------------------------------------------------------------------------------------------------------

MONITOR = {"enabled": True, "prometheusNamespace": "watch"}
NGINX_LIMITS = {
    "nginx.ingress.kubernetes.io/proxy-body-size": "256m",
    "nginx.ingress.kubernetes.io/proxy-read-timeout": "120",
}


def pod_of(objects: Objects, name: str = "prime") -> Any:
    return objects["Deployment" if name.endswith("-ephemeral") else "StatefulSet", name]["spec"]["template"]["spec"]


def notes(values: dict[str, Any], folder: Path) -> str:
    """Return the notes of an install, which `helm template` does not print."""
    chart = shutil.copytree(CHART, folder / "prime", dirs_exist_ok=True)
    text = '{{ include "prime/templates/NOTES.txt" . | toJson }}'
    (chart / "templates/notes.yaml").write_text(f"kind: Notes\nmetadata: {{name: notes}}\ntext: {text}\n")
    done = helm(values, chart=chart)
    assert done.returncode == 0, done.stderr
    return str(by_name(done.stdout)["Notes", "notes"]["text"])


@pytest.mark.parametrize(
    ("values", "is_tls"),
    [
        ({"settings": 'tls-cert = "/tls/tls.crt"\ntls-key = "/tls/tls.key"\n'}, True),
        ({"env": [{"name": "PRIME_TLS_CERT", "value": "/tls/tls.crt"}]}, True),
        ({"settings": '# tls-cert = "/tls/tls.crt"\ntls-cert = ""\nslots = 3\n'}, False),
    ],
)
def test_all_clients_of_the_chart_use_the_scheme_that_the_agents_serve(values: dict[str, Any], *, is_tls: bool) -> None:
    ingress = {"enabled": True, "host": "a.example", "controllerNamespace": "in", "annotations": {"a": "b"}}
    monitor = MONITOR | {"tlsConfig": {"caFile": "/ca"}}
    objects = rendered(values | {"ephemeral": {"enabled": True}, "serviceMonitor": monitor, "ingress": ingress})
    containers = [pod_of(objects, name)["containers"][0] for name in ("prime", "prime-ephemeral")]
    probes = [value["httpGet"] for one in containers for key, value in one.items() if key.endswith("Probe")]
    assert [one.get("scheme") for one in probes] == ["HTTPS" if is_tls else None] * 5
    (endpoint,) = objects["ServiceMonitor", "prime"]["spec"]["endpoints"]
    verified = ("https", {"caFile": "/ca", "serverName": "prime.prime.svc"})
    assert (endpoint.get("scheme"), endpoint.get("tlsConfig")) == (verified if is_tls else (None, None))
    backend = {"nginx.ingress.kubernetes.io/backend-protocol": "HTTPS"} if is_tls else {}
    assert objects["Ingress", "prime"]["metadata"]["annotations"] == {"a": "b", **NGINX_LIMITS, **backend}


def test_the_users_annotations_replace_those_of_the_ingress_and_reach_the_service() -> None:
    ingress = {"enabled": True, "host": "a.example", "controllerNamespace": "in"}
    assert rendered({"ingress": ingress})["Ingress", "prime"]["metadata"]["annotations"] == NGINX_LIMITS
    own = dict(zip(NGINX_LIMITS, ("0", ""), strict=True))
    backend = {"cloud.google.com/backend-config": '{"default": "prime"}'}
    objects = rendered({"ingress": ingress | {"annotations": own}, "serviceAnnotations": backend})
    annotated = {key: found for key, one in objects.items() if (found := one["metadata"].get("annotations"))}
    assert annotated == {("Ingress", "prime"): own, ("Service", "prime"): backend}


def test_only_an_explicit_false_removes_the_autoscaler_and_nothing_else() -> None:
    usual = rendered({"ephemeral": {"enabled": True}})
    assert rendered({"ephemeral": {"enabled": True, "autoscaler": None}}) == usual
    del usual["HorizontalPodAutoscaler", "prime-ephemeral"]
    assert rendered({"ephemeral": {"enabled": True, "autoscaler": False}}) == usual


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({}, {}),
        ({"taskMemory": None, "memoryGuard": False}, {}),
        ({"taskMemory": "80%"}, {"task-memory": "80%"}),
        (
            {"taskMemory": "80%", "settings": 'task-memory = "1Gi"\n"memory-guard" = false'},
            {"task-memory": "1Gi", "memory-guard": False},
        ),
    ],
)
def test_the_memory_settings_are_unset_by_default_and_yield_to_the_users_settings(
    values: dict[str, Any], expected: dict[str, Any]
) -> None:
    settings = tomllib.loads(rendered(values)["ConfigMap", "prime-settings"]["data"]["prime.toml"])
    assert {key: value for key, value in settings.items() if "memory" in key} == expected


def test_the_values_for_placement_are_added_to_those_of_the_chart() -> None:
    zones = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    selected = zones | {"topologyKey": "rack", "labelSelector": {"matchLabels": {"team": "data"}}}
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    term = {"weight": 5, "podAffinityTerm": {"topologyKey": "zone", "labelSelector": {"matchLabels": {"a": "b"}}}}
    nodes = {preferred: [{"weight": 1, "preference": {"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}}]}
    affinity = {"nodeAffinity": nodes, "podAntiAffinity": {preferred: [term]}}
    placed = {"topologySpreadConstraints": [zones, selected], "affinity": affinity, "priorityClassName": "high"}
    objects = rendered({"agents": placed, "ephemeral": {"enabled": True, **placed}})
    for name in ("prime", "prime-ephemeral"):
        pod = pod_of(objects, name)
        own = {"labelSelector": {"matchLabels": {"app.kubernetes.io/name": name}}}
        assert (pod["topologySpreadConstraints"], pod["priorityClassName"]) == ([zones | own, selected], "high")
    (by_host,) = pod_of(rendered({}))["affinity"]["podAntiAffinity"][preferred]
    assert pod_of(objects)["affinity"] == {"nodeAffinity": nodes, "podAntiAffinity": {preferred: [by_host, term]}}
    assert pod_of(objects, "prime-ephemeral")["affinity"] == affinity
    for one in objects.values():
        kubernetes_validate.validate(one, kubernetes_validate.latest_version(), strict=True)


def test_values_without_effect_still_install_and_the_notes_name_them(tmp_path: Path) -> None:
    values = {"affinity": {"a": 1}, "backup": True, "agents": {"replica": 5, "affinity": "hard"}, "global": {"a": 1}}
    assert rendered(values) == rendered({})
    _warning, named, *_rest = notes(values, tmp_path).split("\n\n")
    keys = [line.split(":")[0].strip() for line in named.splitlines()]
    assert keys == ["affinity", "agents.affinity", "agents.replica", "backup"]
    assert "WARNING" not in notes({}, tmp_path), "templates/_values.tpl lacks a key of values.yaml"


def test_agents_read_the_values_for_backups_and_only_durable_ones_get_the_credentials() -> None:
    backup = {"to": "s3://bucket/prime", "every": "6h", "keep": 28, "credentialsSecret": "store"}
    objects = rendered({"backup": backup, "ephemeral": {"enabled": True}})
    settings = tomllib.loads(objects["ConfigMap", "prime-settings"]["data"]["prime.toml"])
    assert [settings[f"backup-{key}"] for key in ("to", "every", "keep")] == ["s3://bucket/prime", "6h", 28]
    assert pod_of(objects)["containers"][0]["envFrom"] == [{"secretRef": {"name": "store"}}]
    assert "envFrom" not in pod_of(objects, "prime-ephemeral")["containers"][0]


def test_during_a_recovery_no_agent_runs_and_the_pods_keep_their_volumes_and_credentials() -> None:
    values = {"backup": {"to": "s3://bucket/prime", "credentialsSecret": "store"}, "ephemeral": {"enabled": True}}
    usual, asleep = rendered(values), rendered(values | {"recovery": {"enabled": True}})
    assert {kind for kind, _name in usual.keys() - asleep.keys()} == {"Deployment", "HorizontalPodAutoscaler"}
    (agent,) = pod_of(usual)["containers"]
    del agent["readinessProbe"], agent["livenessProbe"]
    agent["command"] = ["sleep", "infinity"]
    assert asleep["StatefulSet", "prime"] == usual["StatefulSet", "prime"]


def test_the_chart_installs_the_alerts_of_the_manual() -> None:
    rule = rendered({"prometheusRule": {"enabled": True, "labels": {"release": "watch"}}})["PrometheusRule", "prime"]
    assert rule["metadata"]["labels"] == {"release": "watch"}
    assert rule["spec"] == yaml.safe_load((ROOT / "deploy/prometheus/alerts.yaml").read_text()), "run `make reference`"


def test_the_chart_adds_the_problem_alerts_on_request() -> None:
    values = {"prometheusRule": {"enabled": True, "problems": True}}
    _usual, *added = rendered(values)["PrometheusRule", "prime"]["spec"]["groups"]
    assert added == yaml.safe_load((ROOT / "deploy/prometheus/problem-alerts.yaml").read_text())["groups"]
    _usual, own = rendered(values | {"serviceMonitor": MONITOR})["PrometheusRule", "prime"]["spec"]["groups"]
    assert all("and on (cluster)" in rule["expr"] for rule in own["rules"])


def test_with_its_service_monitor_a_release_watches_only_itself_and_notices_that_it_has_no_pods(tmp_path: Path) -> None:
    files = []
    for release in ("gone", "leaderless", "well"):
        objects = rendered({"prometheusRule": {"enabled": True}, "serviceMonitor": MONITOR}, release)
        files.append(f"{release}.yaml")
        (tmp_path / files[-1]).write_text(json.dumps(objects["PrometheusRule", release]["spec"]))
    values = {
        'up{job="prime",cluster="leaderless/leaderless"}': 1,
        'up{job="prime",cluster="well/well"}': 1,
        'prime_raft_leader{cluster="leaderless/leaderless",instance="a",pod="a"}': 0,
        'prime_raft_leader{cluster="well/well",instance="a",pod="a"}': 0,
        'prime_raft_leader{cluster="well/well",instance="b",pod="b"}': 1,
        'prime_raft_leader{cluster="other",instance="a",pod="a"}': 0,
    }
    fired = {"PrimeClusterDown": "gone/gone", "PrimeNoLeader": "leaderless/leaderless"}
    query = {
        "expr": 'count by (alertname, cluster) (ALERTS{alertstate="firing"})',
        "eval_time": "5m",
        "exp_samples": [{"labels": f'{{alertname="{name}",cluster="{at}"}}', "value": 1} for name, at in fired.items()],
    }
    series = [{"series": name, "values": f"{value}x9"} for name, value in values.items()]
    case = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    (tmp_path / "test.yaml").write_text(json.dumps({"rule_files": files, "tests": [case]}))
    command = [programs() / "promtool", "test", "rules", tmp_path / "test.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
