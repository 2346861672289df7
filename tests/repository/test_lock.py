"""requirements.lock is what pyproject.toml asks for, and names no index."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
LOCK = (ROOT / "requirements.lock").read_text()
ENTRY = re.compile(r"^# for (.+)\n(\S+)==(\S+).*\\\n(?: +--hash=sha256:[0-9a-f]{64}.*\n)+", re.MULTILINE)


def test_every_requirement_has_a_locked_version_in_its_range() -> None:
    """Run `make lock` after a change of dependencies."""
    whole = tomllib.loads((ROOT / "pyproject.toml").read_text())
    groups = {"prime": whole["project"]["dependencies"], "build": whole["build-system"]["requires"]}
    for group, wanted in (groups | whole["project"]["optional-dependencies"]).items():
        locked = [(name, version) for named, name, version in ENTRY.findall(LOCK) if group in named.split()]
        for one in (Requirement(text) for text in wanted if not text.startswith("prime-engine")):
            versions = [version for name, version in locked if name == canonicalize_name(one.name)]
            assert versions, f"{group}: {one}"
            assert all(version in one.specifier for version in versions), f"{group}: {one}"


def test_the_lock_has_only_versions_with_their_hashes() -> None:
    assert [line for line in ENTRY.sub("", LOCK).splitlines() if not line.startswith("#")] == []
