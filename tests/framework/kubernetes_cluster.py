"""A real Kubernetes cluster for tests.

PRIME_TEST_KUBECONFIG=FILE      a cluster that runs (kind, minikube, ...), whose nodes have `busybox:1.36`
PRIME_TEST_CALLBACK_HOST=NAME   this machine's address, as that cluster's pods reach it

Without them, `scripts/kubernetes` starts one.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, NoReturn

import pytest

SCRIPT = Path(__file__).parents[2] / "scripts" / "kubernetes"
START_TIMEOUT_S = 600  # an installation of packages included


class NoCluster(Exception):
    """No cluster could be started here; the message says why."""


@dataclass(frozen=True, slots=True)
class RunningCluster:
    """callback_host: this machine's address, as pods reach it; "" = the agent finds it by itself."""

    kubeconfig: Path
    callback_host: str


@contextmanager
def real_cluster() -> Iterator[RunningCluster]:
    """A cluster that runs, or a new one. Raises NoCluster."""
    if given := os.environ.get("PRIME_TEST_KUBECONFIG"):
        yield RunningCluster(Path(given), os.environ.get("PRIME_TEST_CALLBACK_HOST", ""))
        return
    with own_cluster() as directory:
        yield RunningCluster(directory / "kubeconfig", (directory / "host").read_text().strip())


@contextmanager
def own_cluster() -> Iterator[Path]:
    """The directory of a new cluster, as `scripts/kubernetes` describes it. Raises NoCluster."""
    with tempfile.TemporaryDirectory(prefix="prime-kubernetes-") as folder:
        directory = Path(folder) / "k"
        try:
            _script("start", directory)
            yield directory
        finally:
            _script("stop", directory)


def load(directory: Path, archive: IO[bytes]) -> None:
    """Give the cluster in that directory the images of an archive, as `docker save` writes it."""
    _script("load", directory, archive)


def without_cluster(reason: NoCluster) -> NoReturn:
    """Skip the test, or fail it where CI promises a cluster."""
    if os.environ.get("CI") == "true":
        pytest.fail(f"CI=true promises a Kubernetes cluster: {reason}")
    pytest.skip(f"no Kubernetes cluster: {reason}")


def _script(action: str, directory: Path, archive: IO[bytes] | None = None) -> None:
    command = [SCRIPT, action, "--dir", directory]
    done = subprocess.run(command, stdin=archive, capture_output=True, text=True, timeout=START_TIMEOUT_S, check=False)
    if done.returncode != 0:
        raise NoCluster(done.stderr.strip())
