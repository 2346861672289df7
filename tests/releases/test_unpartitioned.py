"""Requests and jobs from 0.27.0 mean the same now that partitions exist."""

from __future__ import annotations

import hashlib

import msgspec
import pytest

from agent.api.routes.repairs import _LATER_KEYS
from agent.api.routes.runs import body_hash
from agent.api.schemas.repair_schema import RepairBody
from prime._arguments import unrendered
from tests.days.customers import Shop, job


def test_p2_a_repair_that_is_sent_again_after_the_upgrade_is_the_same_request():
    released = dict.fromkeys(["project", "namespace", "since", "until"])
    released |= dict.fromkeys(["jobs", "problems", "ranges", "ticks", "except"], ())
    released |= {"match": "", "stale": False, "older": False, "parallel": 10}
    stored = hashlib.sha256(msgspec.json.encode(["/repairs", released], order="sorted")).hexdigest()
    assert body_hash("/repairs", RepairBody(), _LATER_KEYS) == stored


def test_a_jinja_attribute_is_not_mistaken_for_the_partition_key():
    assert unrendered({"value": "{{ table.partition_column }}"}) == ""
    assert unrendered({"value": "{{ .partition }}"}) == "{{ .partition }}"


@pytest.mark.system
def test_a_job_with_the_api_keeps_its_own_namespace_variable():
    seen = []

    class Watched(Shop):
        def _begin(self, environment):
            seen.append(environment["PRIME_NAMESPACE"])
            return super()._begin(environment)

    spec = job("load", partitions=None, api=True)
    spec["task"]["config"]["PRIME_NAMESPACE"] = "staging"
    shop = Watched(2)
    with shop.running():
        shop.deploy(spec)
        shop.backfill(1, 1)
    assert seen == ["staging"]
