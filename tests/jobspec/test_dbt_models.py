"""The asset with the graph of a job's dbt models, and the tables that follow from it."""

from __future__ import annotations

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Severity
from agent.jobspec.render.resources import Resources, job_resources
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import ASSET, MODELS_MAX, Graph, Model
from tests.jobspec.specs import AT, job

ORDERS = Model("model.shop.orders", "main.orders", "01", ("raw.{{ odd }}",))
DAILY = Model("model.shop.daily", "main.daily", "02", ("main.orders",))


def resources(asset: bytes | None, models: str = "true") -> Resources:
    spec = job(f"version: 3\nname: models\nowner: me\ntask: {{name: dbt, config: {{MODELS: '{models}'}}}}")
    bundle = Bundle(job=spec, project="shop", namespace="n", plugins={})
    return job_resources(bundle, [], AT, {}, {} if asset is None else {ASSET: asset})


def test_a_job_writes_its_models_and_reads_what_it_does_not_build() -> None:
    graph = dbt_models.joined([Graph((ORDERS,)), Graph((DAILY,), ("main.rates", "main.daily"))])
    asset = dbt_models.encode(graph)
    assert (dbt_models.decode(asset), b"{{" in asset) == (graph, False)
    found = resources(asset)
    assert found.destinations == ("sql://shop/main.daily", "sql://shop/main.orders")
    assert found.sources == ("sql://shop/main.rates", "sql://shop/raw.{{ odd }}")
    assert resources(asset, "false") == resources(None, "{{ .GLOBAL__models }}") == Resources()


@pytest.mark.parametrize(
    ("asset", "severity"),
    [
        (None, Severity.WARNING),
        (b"[]", Severity.ERROR),
        (dbt_models.encode(Graph((ORDERS,) * (MODELS_MAX + 1))), Severity.ERROR),
    ],
    ids=["missing", "wrong", "large"],
)
def test_a_graph_that_cannot_be_used_is_reported(asset: bytes | None, severity: Severity) -> None:
    (problem,) = resources(asset).problems
    assert (problem.key, problem.severity) == ("task.config.MODELS", severity)
