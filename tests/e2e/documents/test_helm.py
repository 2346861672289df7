"""`make helm`: installs the chart as docs/kubernetes.md says on a real Kubernetes, and upgrades it. It needs root."""

from __future__ import annotations

import hashlib
import io
import json
import os
import sys
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from agent import __version__
from tests.e2e.documents.kubernetes import fill_image
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.kubernetes_cluster import load

ROOT = Path(__file__).parents[3]
IMAGE = "registry.example.com/prime"
JOB = {"version": 3, "name": "hello", "owner": "tests"}

pytestmark = [pytest.mark.walk, pytest.mark.timeout(1200)]


def write_image(archive: Path, tags: list[str]) -> None:
    """Write an image of this clone's prime as `docker save` would, without needing Docker."""
    layer = archive.with_name("layer.tar")
    with tarfile.open(layer, "w", dereference=True) as files:
        fill_image(files)
    digest = hashlib.sha256(layer.read_bytes()).hexdigest()
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": {"Env": ["PATH=/opt/prime/bin:/usr/bin"], "Entrypoint": ["prime"], "Cmd": ["agent", "start"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [f"{IMAGE}:{tag}" for tag in tags], "Layers": [layer.name]}]
    with tarfile.open(archive, "w") as image:
        image.add(layer, layer.name)
        for name, content in (("config.json", config), ("manifest.json", manifest)):
            data, entry = json.dumps(content).encode(), tarfile.TarInfo(name)
            entry.size = len(data)
            image.addfile(entry, io.BytesIO(data))


def test_the_chart_is_installed_and_upgraded_and_keeps_its_runs(cluster: Path, tmp_path: Path) -> None:
    install = section(document("docs/kubernetes.md"), "Install with Helm")
    upgrade = section(document("docs/upgrading.md"), "On Kubernetes")
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    write_image(tmp_path / "image.tar", [__version__, "next"])
    with (tmp_path / "image.tar").open("rb") as image:
        load(cluster, image)
    path = f"{Path(sys.executable).parent}:{cluster}:{os.environ['PATH']}"
    with closing(Shell(tmp_path, {**os.environ, "PATH": path, "KUBECONFIG": str(cluster / "kubeconfig")})) as terminal:

        def typed(command: str) -> str:
            code, printed = terminal.run(command)
            assert code == 0, printed
            return printed

        def prime(words: str) -> Any:
            return json.loads(typed(f"kubectl -n prime exec -i prime-0 -- prime {words} -o json <job 2>/dev/null"))

        def run(task: dict[str, Any]) -> Any:
            (tmp_path / "job").write_text(json.dumps({**JOB, "task": task}))
            return prime("job run -f - --wait")["run"]

        typed(f'helm() {{ "{ROOT}/scripts/helm" "$@"; }}')
        follow(install, terminal)
        local = run({"name": "shell", "executor": "process", "config": {"SCRIPT": "echo before the upgrade"}})

        values = {
            "image": {"repository": IMAGE, "tag": "next"},
            "settings": 'executors = ["kubernetes", "process"]\nslots = 3\n',
            "ephemeral": {"enabled": True, "resources": {"requests": {"cpu": "100m"}}},
            "ingress": {"enabled": True, "host": "prime.example.com", "controllerNamespace": "traefik"},
        }
        (tmp_path / "my-values.yaml").write_text(json.dumps(values))
        follow(upgrade, terminal)
        images = typed("kubectl -n prime get pods -o 'jsonpath={.items[*].spec.containers[0].image}'")
        assert images.split() == [f"{IMAGE}:next"] * 4
        assert sorted(agent["slots"] for agent in prime("cluster status")["agents"]) == [3, 3, 3, 4]
        assert "before the upgrade" in typed(f"kubectl -n prime exec prime-1 -- prime run logs {local['id']}")
        pod = {"name": "container", "executor": "kubernetes", "config": {"IMAGE": "busybox:1.36", "COMMAND": "true"}}
        assert run(pod)["state"] == "success"
