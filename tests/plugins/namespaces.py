"""The mark of tests that need a mount namespace."""

import shutil
import subprocess

import pytest

_PROBE = ["unshare", "--map-root-user", "--mount", "true"]
needs_mounts = pytest.mark.skipif(
    not shutil.which("unshare") or subprocess.run(_PROBE, capture_output=True, check=False).returncode != 0,
    reason="this host allows no mount namespace",
)
