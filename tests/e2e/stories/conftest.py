"""One cluster for all stories. Each story has its own project, and can find those of the others in the cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.cluster import Cluster, cluster


@pytest.fixture(scope="package")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with cluster(tmp_path_factory.mktemp("stories")) as three:
        yield three


@pytest.fixture
def three(shared: Cluster) -> Cluster:
    """All three agents run and take work, whatever the last story has left."""
    shared.heal()
    return shared
