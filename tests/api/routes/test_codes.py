"""The codes of jobs through the API: rights, renames, kept work, and a cluster with an older agent."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.service.jobs.code import comparison, prints
from agent.service.jobs.code.fingerprints import Fingerprint
from tests.api.backfilling import daily, days, taken
from tests.api.harness import in_loop
from tests.api.repairing import PLANS, Warehouse, warehouse
from tests.api.teams import SHOP, spec, teams

LOAD = "/api/v1/projects/p/jobs/load"


def with_files(**keys: Any) -> dict[str, Any]:
    return daily("load", files=["lib"], **keys)


async def codes(house: Warehouse, job: str = LOAD) -> dict[int, int]:
    return {one["code"]: one["ticks"] for one in (await house.agent.ok("GET", f"{job}/codes"))["codes"]}


async def loaded_and_edited(house: Warehouse, **keys: Any) -> list[str]:
    """Load two days, edit a file of the job, and return the notes of that apply."""
    house.files = {"query.sql": "select 1"}
    await house.apply(with_files(**keys))
    await house.repair(**days(1, 2, jobs=["load"]))
    taken(house)
    house.files = {"query.sql": "select 2"}
    return list((await house.apply(with_files(**keys)))["notes"])


@in_loop
async def test_a_diff_is_of_the_stored_files_and_needs_the_right_to_read_both_versions_p8(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        await world.apply("ads", spec("load", "hidden"))
        await world.replay("load")
        await world.apply("sales", spec("load", "shown", {"DAY": "{{ .DSTART }}"}), move=True)
        path = f"{SHOP}/jobs/load/code-diff?code=1"
        only_sales = await world.token("viewer@shop/sales")
        assert await world.agent.refused("GET", path, headers=only_sales) == (403, "forbidden")
        both = await world.token("viewer@shop/sales", "viewer@shop/ads")
        texts = (await world.agent.ok("GET", path, headers=both))["texts"]
        assert texts["query.sql"].endswith("-hidden\n+shown")
        assert texts["config DAY"].endswith("+{{ .DSTART }}")
        only_ads = await world.token("viewer@shop/ads")
        lists = [await world.agent.ok("GET", f"{SHOP}/old-code", headers=token) for token in (only_sales, only_ads)]
        assert [len(found["jobs"]) for found in lists] == [1, 0]


@in_loop
async def test_the_codes_and_their_diffs_move_with_a_rename(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await loaded_and_edited(house)
        await house.agent.ok("POST", f"{LOAD}/rename", {"name": "orders"})
        renamed = "/api/v1/projects/p/jobs/orders"
        assert await codes(house, renamed) == {1: 2, 2: 0}
        assert (await house.agent.ok("GET", f"{renamed}/code-diff?code=1"))["parts"] == ["lib/query.sql"]
        for number in (0, 3):
            assert await house.agent.refused("GET", f"{renamed}/code-diff?code={number}") == (404, "unknown_code")


@in_loop
async def test_a_failed_repair_of_old_code_leaves_a_missing_day_and_a_second_one_ends_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await loaded_and_edited(house)
        house.down = {"load 2"}
        await house.repair(jobs=["load"], old_code=True)
        assert (await codes(house), taken(house)) == ({1: 0, 2: 1}, ["load 1"])
        house.down = set()
        await house.repair(jobs=["load"], old_code=True)
        assert (await codes(house), taken(house)) == ({1: 0, 2: 2}, ["load 2"])


@in_loop
async def test_a_rebuild_gets_no_record_and_no_repair_of_old_code(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        notes = await loaded_and_edited(house, behavior={"needs_ticks": "latest"})
        assert not any("code" in note for note in notes)
        assert house.agent.replica.table.rows.records["p/load"].codes == b""
        assert (await house.agent.ok("GET", f"{LOAD}/codes"))["recorded"] is False
        plan = (await house.agent.ok("POST", PLANS, {"jobs": ["load"], "old_code": True}))["plan"]
        assert (plan["total"], len(plan["notes"])) == (0, 1)


@in_loop
async def test_old_code_is_refused_without_jobs(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        for sent in ({}, {"jobs": ["load"], "all": True}, days(1, 1, jobs=["load"])):
            assert await house.agent.refused("POST", PLANS, {"old_code": True, **sent}) == (400, "invalid")


@in_loop
async def test_the_repair_of_a_job_that_ignores_changes_comes_with_a_warning(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        notes = await loaded_and_edited(house, behavior={"needs_ticks": "all", "on_stale": "ignore"})
        (advice,) = (note for note in notes if "--old-code" in note)
        assert "on_stale: ignore" in advice


@in_loop
async def test_the_jobs_of_a_folder_beyond_the_limit_parse_each_of_its_files_once_p12(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    parsed = []
    of_python = prints.of_python

    def counted(source: bytes, *, is_template: bool) -> str:
        parsed.append(source)
        return of_python(source, is_template=is_template)

    monkeypatch.setattr(prints, "of_python", counted)
    monkeypatch.setattr(comparison, "KEPT_BYTES_MAX", 1)
    jobs = [daily(name, files=["lib"]) for name in ("load", "rates", "fees")]
    async with warehouse(tmp_path) as house:
        for number in (1, 2):
            house.files = {"edited.py": f"x = {number}", "same.py": "y = 0"}
            notes = (await house.apply(*jobs))["notes"]
        assert sum("code version 1 -> 2: lib/edited.py" in note for note in notes) == 3
        assert sorted(parsed) == [b"x = 1", b"x = 2", b"y = 0"]


@in_loop
async def test_codes_recorded_by_0_26_0_survive_reformatting_and_reverts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with warehouse(tmp_path) as house:
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(Fingerprint, "digest", property(lambda code: code.legacy_digest))
            await loaded_and_edited(house)
        for query, number in (("select 1", 1), ("select\r\n  1", 1), ("select 2", 2), ("select  1", 1)):
            house.files = {"query.sql": query}
            await house.apply(with_files())
            assert (await house.agent.ok("GET", f"{LOAD}/codes"))["present"] == number
        assert await codes(house) == {1: 2, 2: 0}
