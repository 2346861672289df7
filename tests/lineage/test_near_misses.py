"""The warnings about a reader and a writer that name a table differently."""

from __future__ import annotations

import pytest

from agent.lineage.near_misses import near_miss_warnings
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job, JobResources, TableRead


def reading(name: str) -> JobResources:
    return JobResources(reads=(TableRead(name),))


def warnings(rows: dict[str, JobResources], hidden: str = "", named: str = "") -> dict[str, str]:
    upstreams = {"reader": (Dependency(DependencyKind.JOB, "p", named),)} if named else {}
    jobs = {name: Job("", "", "", "", "@daily", "", 0, upstreams.get(name, ())) for name in rows}
    visible = {name: name for name in rows if name != hidden}
    return near_miss_warnings("p", JobGraph({"p": jobs}, {"p": rows}), {"p": rows}, visible, visible)


@pytest.mark.parametrize(
    ("read", "written", "warns"),
    [
        ("sql://p/my-shop.mart.sales", "bigquery://my-shop:mart.sales", True),
        ("bigquery://my-shop:mart.sales", "sql://p/mart.sales", True),
        ("sql://p/raw.orders", "sql://p/my-shop.raw.orders", True),
        ("sql://p/orders", "sql://p/public.orders", True),
        ("sql://p/orders", "sql://p/staging.orders", False),
        ("sql://p/raw.orders", "sql://p/raw.Orders", False),
        ("sql://p/raw.orders", "sql://crm/shop.raw.orders", False),
        ("bigquery://dev:raw.orders", "bigquery://prod:raw.orders", False),
    ],
)
def test_names_nearly_match_if_one_only_omits_a_part(read: str, written: str, warns: bool) -> None:
    assert list(warnings({"reader": reading(read), "writer": JobResources(written)})) == ["reader"] * warns


def test_there_is_no_warning_if_nothing_is_lost_or_the_writer_is_hidden() -> None:
    rows = {"reader": reading("sql://p/raw.orders"), "writer": JobResources("sql://p/shop.raw.orders")}
    assert warnings(rows, named="writer") == {}
    assert warnings(rows, hidden="writer") == {}
    assert warnings(rows | {"exact": JobResources("sql://p/raw.orders")}) == {}


def test_similar_jobs_share_one_warning() -> None:
    rows = {f"read{number}": reading(f"sql://p/raw.t{number}") for number in range(30)}
    rows |= {f"write{number}": JobResources(f"bigquery://shop:raw.t{number}") for number in range(30)}
    assert list(warnings(rows)) == ["read0"]
