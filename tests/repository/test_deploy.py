"""What is given to those who install prime fits together, and fits prime."""

from __future__ import annotations

import configparser
import io
import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from agent.api.metric_definitions import MEASURES
from agent.config.settings import AgentConfig, parse_address
from agent.config.sources import gather
from agent.project.access_file import parse_access
from agent.project.ci_claims import risks_of
from executors.privileges import CAPABILITIES
from tests.executors.pods.rules import restricted
from tests.framework.network_policies import Pod, open_ports

ROOT = Path(__file__).parents[2]
DEPLOY = ROOT / "deploy"
EPHEMERAL = DEPLOY / "kubernetes" / "ephemeral"
TEAMS = DEPLOY / "teams"
PODS = TEAMS / "kubernetes"
MANIFESTS = sorted({*(DEPLOY / "kubernetes").rglob("*.yaml"), *PODS.rglob("*.yaml")} - {PODS / "access.yaml"})


def settings(environment: dict[str, str], file: Path | None = None) -> AgentConfig:
    """Of an agent with these variables; fails for what cannot be used. The image brings the first."""
    found = gather({}, {"PRIME_DATA_DIR": "/var/lib/prime"} | environment, file)
    assert [str(one) for one in found.errors] == []
    return found.config


def documents(path: Path) -> list[dict[str, Any]]:
    """Those of a manifest."""
    return list(yaml.safe_load_all(path.read_text()))


def pod_settings(workload: dict[str, Any], folder: Path = DEPLOY / "kubernetes") -> AgentConfig:
    """Return the settings of an agent in a pod of this StatefulSet or Deployment. folder: has its prime.toml."""
    (agent,) = workload["spec"]["template"]["spec"]["containers"]
    return settings(variables(agent), folder / "prime.toml")


def variables(container: dict[str, Any], address: str = "10.0.0.2") -> dict[str, str]:
    """Return the variables with a value, as the container gets them in the pod `prime-2` at this address."""
    fields = {"metadata.name": "prime-2", "metadata.namespace": "prime", "status.podIP": address}
    known, given = {}, {}
    for one in container["env"]:
        if "value" in one:
            given[one["name"]] = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], one["value"])
        else:
            known[one["name"]] = fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
    return given


@pytest.mark.parametrize("path", MANIFESTS, ids=lambda path: str(path.relative_to(DEPLOY)))
def test_every_manifest_is_what_kubernetes_takes(path: Path) -> None:
    for one in documents(path):
        if one["kind"] not in {"Kustomization", "Component"}:  # kubectl's own
            kubernetes_validate.validate(one, kubernetes_validate.latest_version(), strict=True)


def test_a_pods_new_address_does_not_matter_r12() -> None:
    """Agents know each other by names of the headless service, which are there before they take work."""
    (pods,) = documents(DEPLOY / "kubernetes" / "statefulset.yaml")
    names = next(one for one in documents(DEPLOY / "kubernetes" / "services.yaml") if one["spec"].get("clusterIP"))
    assert (names["spec"]["clusterIP"], names["spec"]["publishNotReadyAddresses"]) == ("None", True)
    assert names["metadata"]["name"] == pods["spec"]["serviceName"]
    (agent,) = pods["spec"]["template"]["spec"]["containers"]
    for address in ("10.0.0.2", "fd00::2"):
        bound = settings(variables(agent, address))
        assert parse_address(bound.task_port_address) == (address, 9102)
        assert (parse_address(bound.bind), parse_address(bound.http)) == ((address, 9101), ("::", 9100))
    config = pod_settings(pods)
    assert config.kubernetes_task_address == "prime-tasks.prime.svc:9102"
    assert config.advertise in config.join
    assert config.join == tuple(f"prime-{number}.{names['metadata']['name']}:9101" for number in range(3))
    assert config.bootstrap_expect == pods["spec"]["replicas"] == len(config.join)


def test_ephemeral_agents_join_the_stateful_set_and_have_time_to_leave() -> None:
    (lasting,) = documents(DEPLOY / "kubernetes" / "statefulset.yaml")
    (pods,) = documents(EPHEMERAL / "deployment.yaml")
    template, config = pods["spec"]["template"], pod_settings(pods)
    assert config.ephemeral
    assert (config.join, config.cluster_key) == (pod_settings(lasting).join, pod_settings(lasting).cluster_key)
    assert template["spec"]["terminationGracePeriodSeconds"] >= max(config.drain_time_s, 7 * 86_400) + 90
    # Else the disruption budget would count them, and allow the eviction of too few or too many voters.
    assert not lasting["spec"]["selector"]["matchLabels"].items() <= template["metadata"]["labels"].items()


def test_the_autoscaler_counts_the_slots_of_an_agent_and_gets_its_metric_from_the_adapter() -> None:
    (pods,) = documents(EPHEMERAL / "deployment.yaml")
    (scaler,) = documents(EPHEMERAL / "autoscaler.yaml")
    (metric,) = (one["external"] for one in scaler["spec"]["metrics"])
    (rule,) = documents(DEPLOY / "prometheus" / "adapter.yaml")[0]["rules"]["external"]
    assert scaler["spec"]["scaleTargetRef"]["name"] == pods["metadata"]["name"]
    assert int(metric["target"]["averageValue"]) == pod_settings(pods).slots
    assert metric["metric"]["name"] == rule["name"]["as"]
    assert set(re.findall(r"prime_\w+", rule["seriesQuery"] + rule["metricsQuery"])) <= MEASURES.keys()


def test_the_agents_of_the_compose_file_are_one_cluster() -> None:
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    agents = [settings(one["environment"]) for name, one in services.items() if name != "keys"]
    assert sorted(one.advertise for one in agents) == sorted(agents[0].join)
    assert {one.join for one in agents} == {agents[0].join}
    assert {one.bootstrap_expect for one in agents} == {len(agents)}
    ports = [port for one in services.values() for port in one.get("ports", ())]
    assert all(port.startswith("127.0.0.1:") for port in ports)


def test_the_unit_for_manual_installations_is_the_one_that_prime_install_writes() -> None:
    packaged = DEPLOY.parent / "agent/cli/install/prime.service"
    assert (DEPLOY / "prime.service").read_text() == packaged.read_text(), "edit both files"


def test_systemd_starts_an_agent_again_however_often_it_has_failed() -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str  # systemd tells letters apart
    unit.read(DEPLOY / "prime.service")
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"  # in another section it is passed over, with a warning
    assert unit["Service"]["Restart"] == "always"
    assert unit["Service"]["TimeoutStopSec"] == "infinity"  # nor does it cut a drain short


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd here")
def test_systemd_takes_the_unit(tmp_path: Path) -> None:
    text = (DEPLOY / "prime.service").read_text().replace("DelegateSubgroup=agent\n", "")  # unknown before 254
    unit = tmp_path / "prime.service"
    unit.write_text(text.replace("/usr/local/bin/prime", "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_every_agent_gets_only_the_capabilities_that_it_needs_to_run_tasks_as_another_user() -> None:
    granted = re.findall(r"^(\w*Capabilit\w*)=(.*)", (DEPLOY / "prime.service").read_text(), re.MULTILINE)
    assert granted == [("CapabilityBoundingSet", " ".join(CAPABILITIES))]
    needed = {"drop": ["ALL"], "add": [name.removeprefix("CAP_") for name in CAPABILITIES]}
    (compose,) = documents(DEPLOY / "compose.yaml")
    assert {"drop": compose["x-agent"]["cap_drop"], "add": compose["x-agent"]["cap_add"]} == needed
    assert compose["x-settings"]["PRIME_RUN_AS"] == "prime"
    for pods in (*documents(DEPLOY / "kubernetes" / "statefulset.yaml"), *documents(EPHEMERAL / "deployment.yaml")):
        (agent,) = pods["spec"]["template"]["spec"]["containers"]
        assert (agent["securityContext"]["capabilities"], pod_settings(pods).run_as) == (needed, "prime")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root's tasks could run as root")
def test_the_unit_and_the_image_refuse_to_run_tasks_as_root() -> None:
    for file in (DEPLOY / "prime.service", ROOT / "Dockerfile"):
        assert " PRIME_REQUIRE_RUN_AS=true" in file.read_text()
    guarded = {"PRIME_DATA_DIR": "/data", "PRIME_REQUIRE_RUN_AS": "true"}
    (error,) = gather({}, guarded, None).errors
    assert "run-as" in error.reason
    assert settings(guarded | {"PRIME_RUN_AS": "prime"}).require_run_as
    assert settings(guarded | {"PRIME_EXECUTORS": "docker"}).require_run_as


@pytest.mark.skipif(shutil.which("kubectl") is None, reason="there is no kubectl here")
def test_agents_without_root_meet_the_level_restricted_and_run_no_local_tasks(tmp_path: Path) -> None:
    folder = shutil.copytree(DEPLOY / "kubernetes", tmp_path / "kubernetes")
    for name in ("cluster.key", "bootstrap.token"):
        (folder / name).touch()
    with (folder / "kustomization.yaml").open("a") as file:
        file.write("components: [ephemeral, non-root]\n")
    built = yaml.safe_load_all(subprocess.run(["kubectl", "kustomize", folder], capture_output=True, check=True).stdout)
    workloads = [one for one in built if one["kind"] in ("StatefulSet", "Deployment")]
    assert [restricted(one["spec"]["template"]) for one in workloads] == ["", ""]
    assert {(pod_settings(one).executors, pod_settings(one).run_as) for one in workloads} == {(("kubernetes",), "")}


# -- for several teams -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("folder", [TEAMS, PODS], ids=lambda folder: folder.name)
def test_the_access_files_are_valid_also_with_their_example_of_sign_on(folder: Path) -> None:
    text = (folder / "access.yaml").read_text()
    parsed = parse_access(re.sub(r"^# (?=issuers:|bindings:|  .*{)", "", text, flags=re.MULTILINE), "")
    assert (list(parsed.problems), len(parsed.access.bindings)) == ([], text.count("- {issuer:"))
    assert [risk for one in parsed.access.bindings if one.issuer == "ci" for risk in risks_of(one, "")] == []


def test_each_team_has_a_kubernetes_namespace_that_the_agents_and_the_access_file_know() -> None:
    folders = [PODS / one for one in documents(PODS / "kustomization.yaml")[0]["resources"] if "." not in one]
    namespaces = [documents(folder / "kustomization.yaml")[0]["namespace"] for folder in folders]
    policies = documents(PODS / "access.yaml")[0]["namespaces"].values()
    assert [one["kubernetes"]["namespace"] for one in policies] == namespaces
    assert settings({}, PODS / "prime.toml").kubernetes_namespace.split(",") == namespaces
    assert "prime" not in namespaces
    assert documents(PODS / "team" / "executor-rbac.yaml") == documents(DEPLOY / "kubernetes" / "executor-rbac.yaml")
    assert restricted(documents(PODS / "pod-template.yaml")[0]) == ""


def test_the_pods_of_a_team_reach_the_port_for_tasks_and_no_other_port_of_an_agent() -> None:
    assert documents(PODS / "kustomization.yaml")[0]["patches"] == [{"path": "network.yaml"}]
    files = (DEPLOY / "kubernetes", EPHEMERAL, PODS, PODS / "team")  # a patch replaces the policy of its name
    policies = {one["metadata"]["name"]: one for folder in files for one in documents(folder / "network.yaml")}
    policies["team"]["metadata"]["namespace"] = "prime-pay"
    task = Pod("prime-pay", {}, documents(PODS / "team" / "namespace.yaml")[0]["metadata"]["labels"])
    workloads = (*documents(DEPLOY / "kubernetes" / "statefulset.yaml"), *documents(EPHEMERAL / "deployment.yaml"))
    agent, ephemeral = (Pod("prime", one["spec"]["template"]["metadata"]["labels"]) for one in workloads)
    assert open_ports(policies.values(), task, agent) == {9102}
    assert open_ports(policies.values(), task, ephemeral) == set()
    assert open_ports(policies.values(), Pod("jobs", {}), agent) == set()
    assert open_ports(policies.values(), agent, ephemeral) == {9100, 9101, 9102}


# -- the file of `make binary` ---------------------------------------------------------------------------------------


@pytest.fixture
def program(tmp_path: Path) -> Path:
    """As dist/prime, but that its interpreter only tells what it is given, and counts how often it was unpacked."""
    files = {"bin/prime-python": '#!/bin/sh\necho "$0 $*"\n', "bin/prime": "", "bin/optimus": ""}
    path = tmp_path / "prime"
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, text in files.items():
            one = tarfile.TarInfo(name)
            one.size, one.mode = len(text), 0o755
            archive.addfile(one, io.BytesIO(text.encode()))
    launcher = (ROOT / "scripts" / "launcher").read_text().replace("@RELEASE@", "r1")
    launcher = launcher.replace("/var/cache/prime", str(tmp_path / "service-cache"))
    path.write_bytes(launcher.encode() + packed.getvalue())
    path.chmod(0o755)
    return path


def start(program: Path, *words: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run it with nothing in its environment but this."""
    given = {"PATH": os.environ["PATH"], **environment}
    return subprocess.run([program, *words], env=given, capture_output=True, text=True, check=False)


def test_the_binary_unpacks_itself_once_and_becomes_its_interpreter(program: Path, tmp_path: Path) -> None:
    home = tmp_path / "home"
    place = home / ".cache" / "prime" / "r1"
    given_texts = start(program, "job", "run", "a b", HOME=str(home))
    assert (given_texts.stdout, given_texts.stderr) == (
        f"{place}/bin/prime-python -I -S {place}/bin/prime job run a b\n",
        "",
    )
    (place / "bin" / "prime-python").write_text("#!/bin/sh\necho again\n")
    assert start(program, HOME=str(home)).stdout == "again\n"


def test_the_user_of_the_service_shares_the_agents_copy_of_the_binary(program, tmp_path):
    cache = tmp_path / "service-cache"
    home = "/proc/not-created-yet"
    assert f"install -d -o {os.geteuid()} -g {os.getegid()} {cache}\n" in start(program, HOME=home).stderr
    cache.mkdir()
    as_command, as_service = start(program, HOME=home), start(program, HOME=home, CACHE_DIRECTORY=str(cache))
    assert as_command.stdout == as_service.stdout == f"{cache}/r1/bin/prime-python -I -S {cache}/r1/bin/prime\n"
    assert start(program, PRIME_UNPACK=str(tmp_path / "chosen")).stdout.startswith(f"{tmp_path}/chosen/r1/")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder to somebody else")
def test_other_users_do_not_use_the_cache_of_the_service(program, tmp_path):
    (tmp_path / "service-cache").mkdir()
    os.chown(tmp_path / "service-cache", 10001, 10001)
    assert start(program, HOME=str(tmp_path)).stdout.startswith(f"{tmp_path}/.cache/prime/r1/")


def test_tasks_of_another_user_can_reach_the_python_of_the_binary(program: Path, tmp_path: Path) -> None:
    environment = {"PATH": os.environ["PATH"], "PRIME_UNPACK": str(tmp_path)}
    subprocess.run([program], env=environment, capture_output=True, umask=0o077, check=True)
    assert {(tmp_path / name).stat().st_mode & 0o777 for name in ("r1", "r1/bin", "r1/bin/prime-python")} == {0o755}


def test_the_binary_is_unpacked_by_one_of_those_that_start_at_once(program: Path, tmp_path: Path) -> None:
    environment = {"PATH": os.environ["PATH"], "PRIME_UNPACK": str(tmp_path / "place")}
    started = [subprocess.Popen([program], env=environment, stdout=subprocess.PIPE, text=True) for _ in range(8)]
    told = {one.communicate()[0] for one in started}
    assert told == {f"{tmp_path}/place/r1/bin/prime-python -I -S {tmp_path}/place/r1/bin/prime\n"}
    assert sorted(path.name for path in (tmp_path / "place").iterdir()) == [".lock", "r1"]


def test_a_binary_that_cannot_be_unpacked_says_what_to_do(program: Path, tmp_path: Path) -> None:
    assert re.fullmatch("error: there is no HOME .*: set PRIME_UNPACK to a folder\n", start(program).stderr)
    (tmp_path / "file").touch()
    assert "make room there, or set PRIME_UNPACK" in start(program, PRIME_UNPACK="/proc").stderr
    damaged = tmp_path / "damaged"
    damaged.write_bytes(program.read_bytes()[:-40])
    damaged.chmod(0o755)
    done = start(damaged, PRIME_UNPACK=str(tmp_path / "place"))
    assert (done.returncode, done.stdout) == (1, "")
    assert not (tmp_path / "place" / "r1").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder to somebody else")
def test_the_binary_runs_nothing_that_another_user_could_change(program: Path, tmp_path: Path) -> None:
    place = tmp_path / "place"
    start(program, PRIME_UNPACK=str(place))
    os.chown(place / "r1", 10001, 10001)
    done = start(program, PRIME_UNPACK=str(place))
    assert (done.returncode, done.stdout) == (1, "")
    assert "belongs to another user" in done.stderr
