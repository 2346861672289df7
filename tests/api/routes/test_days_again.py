"""One command loads a day again, and the hints that lead to it."""

from __future__ import annotations

from pathlib import Path

from tests.api.backfilling import ALL, daily, days, taken, weekly
from tests.api.harness import in_loop
from tests.api.repairing import BAD, LATEST, PLANS, day, hook, warehouse


@in_loop
async def test_a_manual_run_names_the_backfill_that_updates_its_readers_through_a_build(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("build", "load", behavior=LATEST), daily("report", "build"))
        await house.repair(**days(2, 4))
        manual = await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/runs", {"scheduled_at": day(3)})
        assert "`prime backfill p/load --day 2024-01-03 --again --downstream`" in manual["notes"][-1]
        await house.agent.ended(manual["run"]["id"])
        house.written.clear()
        await house.repair(**days(3, 3, again=True, jobs=["load"], downstream=True))
        assert taken(house) == ["load 3", "build 20", "report 3"]
        assert await house.wrong() == (0, 0)


@in_loop
async def test_a_left_out_tick_has_its_options_and_its_advice_apart_from_its_cause(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load", behavior={}), daily("sum", "load"), weekly("week", "load"))
        (week,) = (await house.agent.ok("POST", PLANS, days(3, 3)))["plan"]["left_out"]
        assert week["advice"] == "use --from 2024-01-01 --to 2024-01-07"
        first, second = (await house.agent.ok("POST", PLANS, days(3, 4, jobs=["sum"])))["plan"]["left_out"]
        assert (first["topic"] == second["topic"], first["cause"] == second["cause"]) == (True, False)

        await house.repair(**days(3, 4, jobs=["load"]))
        await house.act("load", "mark", 3, **BAD)
        (load,) = (await house.agent.ok("POST", PLANS, {}))["plan"]["left_out"]
        assert (load["options"], load["include"]) == (["stale", "older"], "stale")
        assert load["why"] == f"{load['cause']}; {load['advice']}"
        assert "--" not in load["cause"]


@in_loop
async def test_a_job_that_ignores_changes_is_repeated_only_by_its_own_name(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("mail", "load", behavior={**ALL, "on_stale": "ignore"}))
        await house.repair(**days(3, 3))
        assert taken(house) == ["load 3", "mail 3"]
        for jobs in (["load"], ["*"], []):
            await house.repair(**days(3, 3, again=True, jobs=jobs, downstream=True))
            assert taken(house) == ["load 3"]
        await house.act("load", "mark", 3, **BAD)
        await house.repair(stale=True)
        assert (taken(house), await house.wrong()) == (["load 3"], (0, 0))
        await house.repair(**days(3, 3, again=True, jobs=["load", "mail"]))
        assert taken(house) == ["load 3", "mail 3"]


@in_loop
async def test_a_sent_mail_is_not_repeated_because_a_hook_after_it_has_failed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        mail = daily("mail", "load", behavior={**ALL, "on_stale": "ignore"}, hooks=[hook("log", "post")])
        await house.apply(daily("load"), mail)
        house.down.add("mail.log")
        await house.repair(**days(3, 3))
        assert await house.plan(**days(3, 3, again=True)) == (["load 3"], {"mail 3": "named"})
        assert await house.plan(**days(3, 3, again=True, jobs=["load", "mail"])) == (["load 3", "mail 3"], {})
