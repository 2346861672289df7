"""The asset with the graph of a job's dbt models, and the tables that follow from it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Severity
from agent.jobspec.limits import ASSET_BYTES_MAX
from agent.jobspec.render.resources import Resources, job_resources
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import MODELS_MAX, Description, Graph, Model, Node
from prime._dbt_contract import DESCRIPTIONS, LISTING
from tests.jobspec.specs import AT, job

ORDERS = Model("model.shop.orders", "main.orders", "01", ("raw.{{ odd }}",))
DAILY = Model("model.shop.daily", "main.daily", "02", ("main.orders",))


def resources(asset: bytes | None, models: str = "true") -> Resources:
    spec = job(f"version: 3\nname: models\nowner: me\ntask: {{name: dbt, config: {{MODELS: '{models}'}}}}")
    bundle = Bundle(job=spec, project="shop", namespace="n", plugins={})
    return job_resources(bundle, [], AT, {}, {} if asset is None else {LISTING: asset})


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


def test_a_listing_without_entries_for_its_tests_has_those_of_its_models() -> None:
    old = Graph((replace(ORDERS, tests=("test.shop.b", "test.shop.a")), DAILY))
    assert old.order == [DAILY.id, ORDERS.id, "test.shop.a", "test.shop.b"]
    assert old.all_tests[0] == Node("test.shop.b", ("main.orders",))


def test_only_a_job_that_asks_for_its_models_has_their_assets() -> None:
    specs = (
        job(f"version: 3\nname: models\nowner: me\ntask: {{name: dbt, config: {{{key}: 'true'}}}}")
        for key in ("MODELS", "A")
    )
    assert [dbt_models.assets_of(spec, {LISTING: "1", "other": "2"}) for spec in specs] == [{LISTING: "1"}, {}]


def test_descriptions_are_no_templates_and_end_at_the_limit_of_an_asset() -> None:
    first, large = Description("main.orders", "{{{ doc }}"), Description("main.daily", "x" * ASSET_BYTES_MAX)
    graph = Graph((ORDERS, DAILY), descriptions=(first, Description("unread.source", "a"), large))
    asset, left_out = dbt_models.encode_descriptions(graph)
    assert (dbt_models.decode_descriptions(asset), left_out, b"{{" in asset) == ({"main.orders": first}, 1, False)


def test_a_diff_shows_the_changes_of_the_graph_and_none_of_checksums() -> None:
    versions = (ORDERS, replace(ORDERS, checksum="2"), replace(ORDERS, reads=()))
    old, edited, moved = (dbt_models.compared(LISTING, dbt_models.encode(Graph((one,))).decode()) for one in versions)
    assert old == edited != moved
    assert [dbt_models.compared(path, "a") for path in (LISTING, DESCRIPTIONS, "query.sql")] == ["a", "", "a"]
