"""The files of `prime init` install prime from where the running one came, and name no credential."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Final

import pytest
import yaml

from agent import __version__
from agent.cli.project.init_source import WHEEL, source_of
from tests.cli.terminal import prime

COMMIT: Final = "1" * 40
ASKED_FOR: Final = f"vendor/{WHEEL}"
ACTIONLINT: Final = Path(__file__).parents[2] / "scripts/actionlint"


@pytest.mark.parametrize(
    ("url", "written"),
    [
        ("https://git.example.com/a/prime.git", "https://git.example.com/a/prime.git"),
        ("https://s3cret@git.example.com/a/prime", "https://git.example.com/a/prime"),
        ("https://me:s3c@ret@git.example.com:8443/prime?token=s3cret", "https://git.example.com:8443/prime"),
        ("ssh://git:s3cret@git.example.com/prime", "ssh://git@git.example.com/prime"),
        ("https://me:s3c/ret@git.example.com/prime", ""),
        ("https://git.example.com/prime?token=a@s3cret", ""),
        ('https://git.example.com/$(s3cret)"', ""),
    ],
)
def test_a_git_url_loses_its_credentials(url: str, written: str) -> None:
    source = source_of({"url": url, "vcs_info": {"vcs": "git", "commit_id": COMMIT}})
    assert source.requirement == (f"prime-engine @ git+{written}@{COMMIT}" if written else ASKED_FOR)
    assert "s3c" not in source.note


def test_a_wheel_is_named_by_its_url_or_asked_for() -> None:
    signed = source_of({"url": f"https://me:s3cret@files.example.com/{WHEEL}?sig=s3cret", "archive_info": {}})
    assert signed.requirement == f"prime-engine @ https://files.example.com/{WHEEL}"
    for origin in ({}, {"url": f"file:///gone/{WHEEL}", "archive_info": {}}, {"url": "file:///gone", "dir_info": {}}):
        assert (source_of(origin).requirement, source_of(origin).wheel) == (ASKED_FOR, None)


def test_a_clone_gives_its_commit_only_if_a_server_has_it(tmp_path: Path) -> None:
    def git(*words: str) -> str:
        own = ("-c", "user.name=me", "-c", "user.email=me@example.com")
        return subprocess.check_output(("git", "-C", clone, *own, *words), text=True).strip()

    def requirement() -> str:
        return source_of({"url": clone.as_uri(), "dir_info": {}}).requirement

    clone = tmp_path / "my clone"
    (clone / "agent").mkdir(parents=True)
    (clone / "agent/__init__.py").write_text(f'__version__ = "{__version__}"')
    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message", "first")
    git("remote", "add", "origin", "https://me:s3cret@git.example.com/prime.git")
    assert requirement() == ASKED_FOR, "the commit is not pushed"
    git("update-ref", "refs/remotes/origin/main", commit := git("rev-parse", "HEAD"))
    assert requirement() == f"prime-engine @ git+https://git.example.com/prime.git@{commit}"
    git("remote", "set-url", "origin", "git@git.example.com:a/prime.git")
    assert requirement() == f"prime-engine @ git+ssh://git@git.example.com/a/prime.git@{commit}"
    git("remote", "set-url", "origin", str(tmp_path))
    assert requirement() == ASKED_FOR, "CI cannot reach this machine"


def test_a_given_wheel_is_copied_into_the_project(tmp_path: Path) -> None:
    (tmp_path / WHEEL).write_text("wheel")
    (tmp_path / "prime-1.0-py3-none-any.whl").write_text("another project's")
    for wrong in ("prime-1.0-py3-none-any.whl", f"gone/{WHEEL}", "prime"):
        assert prime("init", "shop", "--wheel", wrong, folder=tmp_path).code == 2
    assert prime("init", "shop", "--wheel", WHEEL, "--ci", "gitlab", "--image", folder=tmp_path).code == 0
    named = yaml.safe_load((tmp_path / "shop/.gitlab-ci.yml").read_text())["variables"]["PRIME_PACKAGE"]
    assert (tmp_path / "shop" / named).read_text() == "wheel"
    assert f'ARG PRIME_PACKAGE="{named}"' in (tmp_path / "shop/prime.Dockerfile").read_text()


def test_an_image_is_added_to_a_project_and_replaces_no_file(tmp_path: Path) -> None:
    workflow = tmp_path / ".github/workflows/prime.yaml"
    (tmp_path / "Dockerfile").write_text("mine")
    assert prime("init", folder=tmp_path).code == 0
    subprocess.run((ACTIONLINT, workflow), check=True)
    assert prime("init", "--image", folder=tmp_path / ".github").code == 0
    assert "docker" not in workflow.read_text()
    workflow.unlink()
    (tmp_path / "prime.Dockerfile").write_text("mine")
    assert prime("init", "--image", folder=tmp_path).code == 0
    assert "docker push" in workflow.read_text()
    subprocess.run((ACTIONLINT, workflow), check=True)
    assert {(tmp_path / name).read_text() for name in ("Dockerfile", "prime.Dockerfile")} == {"mine"}


def test_advice_for_an_extra_names_a_url_or_the_clone_and_never_an_index() -> None:
    url = f"https://files.example.com/{WHEEL}"
    assert f"'prime-engine[mcp] @ {url}'" in source_of({"url": url, "archive_info": {}}).advice_for("mcp")
    unknown = source_of({}).advice_for("mcp")
    assert ("'.[mcp]'" in unknown, "prime-engine" in unknown) == (True, False)
