"""A pipeline on an agent whose history is ahead of its table, as while it applies its log after a restart."""

from dataclasses import replace
from pathlib import Path

from agent.runtable.table import Table
from agent.services import Service
from tests.api.harness import in_loop
from tests.api.repairing import job, warehouse


@in_loop
async def test_p13_the_ended_runs_do_not_pass_for_the_whole_pipeline(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, replica, house.slow = house.agent, house.agent.replica, {"report"}
        await house.apply(job("load", schedule={}, behavior={}), job("report", "load", schedule={}, behavior={}))
        earlier = Table.load(replica.table.image())
        made = (await agent.ok("POST", "/api/v1/projects/p/jobs/report/pipelines", {"scope": "upstream"}))["pipeline"]
        await agent.running(made["runs"][-1]["id"])
        await replica.history_settled()

        class Restarted:
            table = earlier

            def __getattr__(self, name: str) -> object:
                return getattr(replica, name)

            async def caught_up(self) -> None:
                self.table = replica.table

        service = Service(replace(agent.service.context, replica=Restarted()))
        shown = await service.pipelines.show(made["id"])
        assert (shown.state, [run.job for run in shown.runs]) == ("running", ["load", "report"])
