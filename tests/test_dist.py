"""The steps of a release that need no build, and the rights of the workflows."""

from __future__ import annotations

import gzip
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest
import yaml

from agent import __version__

ROOT: Final = Path(__file__).parent.parent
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
