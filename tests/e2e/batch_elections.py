"""The largest batches on three agents with the default election timeout.

An overloaded machine exceeds that timeout by itself, so `make long` runs this file alone, before its other tests.
"""

from __future__ import annotations

import json

import pytest

from tests.cli.terminal import prime
from tests.e2e.cluster import cluster

pytestmark = [pytest.mark.slow, pytest.mark.failover]

JOB = {
    "version": 3,
    "name": "orders",
    "owner": "tests",
    "schedule": {"start_date": "2020-01-01", "end_date": "2024-01-01", "interval": "0 2 * * *"},
    "behavior": {"batch_size": 400},
    "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": "true"}},
}


def test_batches_of_400_cause_no_election(tmp_path):
    with cluster(tmp_path, failover=True) as three:
        leader = three.leader()
        specs = [{"path": "job.yaml", "yaml": json.dumps(JOB)}]
        leader.client().post("/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        term = leader.cluster()["term"]

        backfill = "backfill p/orders --from 2020-01-01 --to 2023-04-14 --yes --wait -o json"
        repair = prime("--host", leader.url, *backfill.split()).json()["repair"]
        assert (repair["counts"], repair["executions"]) == ({"success": 1200}, 3)
        assert [member.cluster()["term"] for member in three.members] == [term] * 3
