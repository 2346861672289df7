"""What `prime run show` says about a task that keeps dying with its agent."""

import asyncio

from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceState, Reason
from tests.api.harness import in_loop, prime
from tests.api.tasks import apply, running
from tests.cli import terminal
from tests.runtable.builders import mentions


@in_loop
async def test_show_and_explain_say_why_the_rerun_waits_p11(tmp_path):
    async with prime(tmp_path) as agent:
        await apply(agent, "big")
        run_id = (await running(agent, "big")).run
        instance = agent.replica.table.instance((run_id, "container"))
        for _ in range(3):
            await agent.until(lambda: instance.state is InstanceState.RUNNING)
            attempt, now_ms = instance.last, agent.replica.clock_ms()
            sender = (attempt.number, attempt.agent, attempt.epoch, attempt.seq + 1)
            death = (Reason.AGENT_LOST, None, "", None, now_ms, None, {"lost": "abruptly"})
            assert (await agent.replica.propose(c.InstanceEnded(now_ms, run_id, "container", *sender, *death))).ok
        env = {"PRIME_HOST": str(agent.client.make_url(""))}
        for verb in ("show", "explain"):
            assert mentions((await asyncio.to_thread(terminal.prime, "run", verb, run_id, env=env)).out, "memory")
