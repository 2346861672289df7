"""The steps of a release that need no build, and the rights of the workflows."""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from importlib import metadata
from pathlib import Path
from typing import Final

import pytest
import yaml

from agent import __version__

ROOT: Final = Path(__file__).parents[2]
WITH_VERSION: Final = (
    "pyproject.toml",
    "agent/__init__.py",
    "deploy/helm/prime/Chart.yaml",
    "deploy/kubernetes/kustomization.yaml",
)


def test_a_tag_must_be_the_version_of_every_file(tmp_path: Path) -> None:
    def check(tag: str) -> int:
        """Commit the files, and return the exit code of the check."""
        for words in ("init", "add .", "-c user.name=me -c user.email=me@example.com commit --allow-empty -m 1"):
            subprocess.run(["git", *words.split()], cwd=tmp_path, capture_output=True, check=True)
        variables = os.environ | {"REPOSITORY": "team/prime", "TAG": tag}
        return subprocess.call([tmp_path / "scripts/dist", "version"], env=variables)

    for name in (*WITH_VERSION, "scripts/dist"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "CHANGELOG.md").write_text(f"## {__version__}, unreleased\n")
    assert (check(""), check(f"v{__version__}")) == (0, 2)
    (tmp_path / "CHANGELOG.md").write_text(f"## {__version__}, 2026-03-02\n")
    assert (check(f"v{__version__}"), check(f"v{__version__}1")) == (0, 2)
    for file in (tmp_path / name for name in WITH_VERSION):
        file.write_text((text := file.read_text()).replace(__version__, f"{__version__}1"))
        assert check(f"v{__version__}") == 2, file
        file.write_text(text)


@pytest.mark.parametrize(("arch", "end"), [("amd64", ""), ("arm64", "-arm64")])
def test_the_archive_of_the_image_has_its_released_name_and_tag(tmp_path: Path, arch: str, end: str) -> None:
    for name in (*WITH_VERSION, "scripts/dist"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    for words in ("init", "add .", "-c user.name=me -c user.email=me@example.com commit -m 1"):
        subprocess.run(["git", *words.split()], cwd=tmp_path, capture_output=True, check=True)
    (tmp_path / "docker").write_text(f'#!/bin/sh\n[ "$1" = version ] && echo {arch} || echo "$@"\n')
    (tmp_path / "docker").chmod(0o755)
    variables = os.environ | {"REPOSITORY": "team/prime", "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    subprocess.run([tmp_path / "scripts/dist", "image"], env=variables, check=True)
    saved = gzip.decompress((tmp_path / f"dist/v{__version__}/prime-image-{__version__}{end}.tar.gz").read_bytes())
    assert f"ghcr.io/team/prime:{__version__}" in saved.decode().split()


def test_actions_are_pinned_and_only_uploads_may_write() -> None:
    writers = set()
    for file in ROOT.glob(".github/workflows/*"):
        workflow = yaml.safe_load(file.read_text())
        for name, job in workflow["jobs"].items():
            used = [step["uses"] for step in job.get("steps", [job]) if "uses" in step]
            assert all(re.search(r"^\./|@[0-9a-f]{40}$", one) for one in used), name
            writers |= {name} if "write" in job.get("permissions", workflow["permissions"]).values() else set()
    assert writers == {"publish", "site"}


def test_a_tag_is_published_only_after_its_checks() -> None:
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]
    assert "./.github/workflows/ci.yml" in [jobs[name].get("uses") for name in jobs["publish"]["needs"]]
    assert jobs["site"]["needs"] == "publish"


def test_the_files_and_the_image_of_a_release_are_attested() -> None:
    publish = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]["publish"]
    files, image = (step["with"] for step in publish["steps"] if step.get("uses", "").startswith("actions/attest@"))
    assert files["subject-checksums"].endswith("/SHA256SUMS")
    assert "steps.publish.outputs.digest" in image["subject-digest"]
    assert (publish["permissions"]["attestations"], publish["permissions"]["id-token"]) == ("write", "write")


def test_publishing_gives_the_workflow_the_digest_of_the_image(tmp_path: Path) -> None:
    out = tmp_path / f"dist/v{__version__}"
    for name in (*WITH_VERSION, "scripts/dist", "CHANGELOG.md"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    for words in ("init", "add .", "-c user.name=me -c user.email=me@example.com commit -m 1"):
        subprocess.run(["git", *words.split()], cwd=tmp_path, capture_output=True, check=True)
    for name in ("docker", "gh", "scripts/helm"):
        (tmp_path / name).write_text("""#!/bin/sh\n[ "$3" != inspect ] || echo '"sha256:12ab"'\n""")
        (tmp_path / name).chmod(0o755)
    out.mkdir(parents=True)
    (out / "prime-file").touch()
    variables = os.environ | {"REPOSITORY": "Team/prime", "TAG": f"v{__version__}", "GH_USER": "me", "GH_TOKEN": "none"}
    variables |= {"PATH": f"{tmp_path}:{os.environ['PATH']}", "GITHUB_OUTPUT": str(tmp_path / "outputs")}
    for step in ("sums", "publish"):
        subprocess.run([tmp_path / "scripts/dist", step], env=variables, check=True)
    assert (tmp_path / "outputs").read_text() == "image=ghcr.io/team/prime\ndigest=sha256:12ab\n"


def test_the_audit_runs_once_a_week() -> None:
    workflow = yaml.load((ROOT / ".github/workflows/audit.yml").read_text(), yaml.BaseLoader)
    (schedule,) = workflow["on"]["schedule"]
    assert re.fullmatch(r"\d+ \d+ \* \* \d", schedule["cron"])
    assert {"run": "make audit"} in workflow["jobs"]["audit"]["steps"]


def test_the_sbom_lists_what_the_single_file_contains(tmp_path: Path) -> None:
    packages = tmp_path / "tree/lib/prime"
    for name in ("prime-engine", "pyzmq", "PyYAML"):
        installed = metadata.distribution(name)
        folder = packages / f"{name}.dist-info"
        folder.mkdir(parents=True)
        (folder / "METADATA").write_text(installed.read_text("METADATA") or installed.read_text("PKG-INFO"))
    (packages / "pyzmq.libs").mkdir()
    (packages / "pyzmq.libs/libzmq-7b073b3d.so.5.2.5").touch()
    (packages / "pyzmq.dist-info/RECORD").write_text("pyzmq.libs/libzmq-7b073b3d.so.5.2.5,,\n")
    (tmp_path / "tree/lib/libssl.so.3").touch()
    (tmp_path / "python/conda-meta").mkdir(parents=True)
    for name, file in (("openssl", "lib/libssl.so.3"), ("readline", "lib/libreadline.so.8")):
        record = {"name": name, "version": "1", "build": "h1", "subdir": "linux-64", "license": "MIT", "files": [file]}
        record |= {"sha256": "0" * 64, "url": "https://mirror.example.com/package.conda"}
        (tmp_path / f"python/conda-meta/{name}.json").write_text(json.dumps(record))
    (tmp_path / "prime").write_bytes(b"the file")

    text = subprocess.check_output([sys.executable, ROOT / "scripts/sbom", tmp_path / "prime", tmp_path], text=True)
    bill = json.loads(text)
    components = {component["name"]: component for component in bill["components"]}
    assert list(components) == ["openssl", "pyyaml", "pyzmq"]
    assert components["pyyaml"]["purl"] == f"pkg:pypi/pyyaml@{metadata.version('PyYAML')}"
    assert all(component["licenses"] for component in components.values())
    assert [library["name"] for library in components["pyzmq"]["components"]] == ["libzmq"]
    assert bill["metadata"]["component"]["hashes"][0]["content"] == hashlib.sha256(b"the file").hexdigest()
    assert "mirror.example.com" not in text


def test_the_manual_names_each_shipped_package_whose_licence_is_not_permissive() -> None:
    entries = re.findall(r"(?m)^# for (.*)\n([\w.-]+)==", (ROOT / "requirements.lock").read_text())
    shipped = {name for groups, name in entries if {"prime", "postgresql", "archive-s3"} & set(groups.split())}
    restricted = set()
    for package in metadata.distributions():
        fields = package.metadata
        declared = [
            fields.get("License-Expression", ""),
            fields.get("License", "")[:100],
            *fields.get_all("Classifier", []),
        ]
        name = re.sub(r"[-_.]+", "-", package.name).lower()
        if name in shipped and re.search(r"GPL|MPL|EPL|CDDL|BUSL|SSPL|Proprietary", " ".join(declared)):
            restricted.add(name)
    section = (ROOT / "docs/install.md").read_text().partition("## Licences")[2]
    assert "psycopg" in restricted
    assert {name for name in restricted if f"`{name}`" not in section} == set()
