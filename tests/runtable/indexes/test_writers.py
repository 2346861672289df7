"""A reader finds its writers by the rules of its dialect."""

from __future__ import annotations

import time

import pytest

from agent.jobspec.files.asset_parsers import AssetParser, sources_of
from agent.runtable.indexes.writers import Writers
from agent.runtable.rows.catalog_rows import TableRead


def found(read: TableRead, written: str) -> str:
    index = Writers(100)
    for name in written.split():
        index.add(("p", name), [name])
    return " ".join(sorted(index.of(read).values()))


@pytest.mark.parametrize(
    ("dialect", "table", "finds", "others"),
    [
        ("snowflake", "RAW.Orders", 'RAW.ORDERS raw."ORDERS" raw.orders', "raw.orders$1 raw.orders2"),
        ("snowflake", 'raw."ORDERS"', "raw.orders", ""),
        ("snowflake", 'raw."Orders"', 'RAW.Orders raw."Orders"', "raw.ORDERS raw.orders"),
        ("postgres", '"raw"."orders"', "RAW.ORDERS", ""),
        ("postgres", 'raw."ORDERS"', "raw.ORDERS", "raw.orders"),
        ("hive", "`RAW`.`Orders`", "raw.orders", "raw.order"),
        ("redshift", '"RAW"."Orders"', "raw.orders", ""),
        ("tsql", "[Raw].[Orders]", "[raw].[orders] raw.orders", ""),
        ("athena", 'RAW."orders$partitions"', "raw.orders", ""),
        ("mysql", "raw.Orders", "raw.Orders", "raw.orders"),
        ("postgres", 'raw."t*"', "", "raw.t1"),
        ("bigquery", "raw.Orders", "raw.Orders raw.Orders$* raw.Orders$__NULL__", "RAW.Orders raw.orders"),
        ("bigquery", "`raw.t$20260301`", "raw.t raw.t$* raw.t$20260302", "raw.t2"),
        ("bigquery", "`raw.t_*`", "raw.t_ raw.t_* raw.t_de raw.t_de$*", "raw.T_de raw.t raw.u_de raw2.t_de"),
        ("bigquery", "`raw.*`", "raw.a raw.b", "raw2.a"),
    ],
)
def test_case_wildcards_and_partitions_are_those_of_the_dialect(
    dialect: str, table: str, finds: str, others: str
) -> None:
    parser = AssetParser(dialect=dialect, resource="<SCHEMA>.<TABLE>", env="SQL")
    (read,) = sources_of([parser], {}, {"SQL": f"select 1 from {table}"}).reads
    assert found(TableRead(*read), f"{finds} {others}") == finds


@pytest.mark.parametrize(
    ("name", "finds", "others"),
    [
        ("t_20260302", "t_* t_20260302", "t_20260301 t_*_v2 t_202603020 u_*"),
        ("t_260302", "t_*", ""),
        ("t_*", "t_* t_2026 t_20260301", "t_7 t_1234 t_archive t_*_v2 t_20260301_v2"),
        ("t_7", "t_7", "t_*"),
        ("t3_2026_03_01_v2", "t3_*_*_*_v2 t3_2026_*_*_v2", "t4_*_*_*_v2 t3_*_*_*_v* t3_2025_*_*_v2"),
        ("t_*_*", "t_*_* t_2026_03", "t_2026_eu t_12_03"),
        ("t_20…", "t_* t_*_v2 t_2025 t_20x", "t_19 t_archive"),
        ("t_202603…", "t_* t_20260301", "t_20260401"),
        ("t_2026_0…", "t_*_*_* t_2026_03", "t_2026_10"),
        ("t_9…", "t_99", "t_*"),
        ("t_*…", "t_* t_*_v2 t_20260301", "t_archive"),
        ("t_…@raw", "t_a@raw", "t_a@mart"),
    ],
)
def test_a_date_that_changes_equals_any_date_and_nothing_else(name: str, finds: str, others: str) -> None:
    assert found(TableRead(name), f"{finds} {others}") == finds


@pytest.mark.parametrize("end", ["x", "…", "*", "20…", "20260301"])
def test_time_grows_with_the_number_of_jobs_only_p12(end: str) -> None:
    def seconds(jobs: int) -> float:
        started, index = time.process_time(), Writers(100)
        for number in range(jobs):
            index.add(("p", str(number)), [f"t_{number}_x", f"t_{number}_*"])
        for number in range(jobs):
            assert list(index.of(TableRead(f"t_{number}_{end}"))) == [("p", str(number))]
        return time.process_time() - started

    assert seconds(4000) < 40 * min(seconds(400) for _ in range(3)) + 0.2
