"""The pipeline in `examples/pipeline` on three agents: a diamond over two projects, an http dependency, a branch that
fails, and what failed picked up without running again what had succeeded.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from tests.e2e.cluster import Cluster
from tests.e2e.stories.pipeline import Asked, copied, serving
from tests.framework.waiting import until

AT = "2026-03-02T02:00:00Z"


def test_a_pipeline_over_two_projects_is_picked_up_where_it_failed(three: Cluster, tmp_path: Path) -> None:
    with serving() as rates:
        shop = Asked(three, copied(tmp_path, rates.url))
        for name, jobs in (("shop", 5), ("reports", 3)):
            shop.ok("project", "apply", at=name)
            assert f"applied {jobs} jobs" in shop.ok("job", "apply", at=name).out
        drawn = shop.ok("job", "graph", "revenue", at="shop").out
        assert "`- shop-pipeline/revenue\n" in drawn
        assert "http rates of shop-pipeline/rates" in drawn

        started = shop.json("job", "run", "revenue", "--pipeline", "--at", AT, "-o", "json", at="shop")["pipeline"]
        pipeline, ids = started["id"], {run["job"]: run["id"] for run in started["runs"]}
        assert len(ids) == 8
        done = tmp_path / "out" / "2026-03-01" / "done"
        first = {"orders", "order-items", "refunds"}
        until(lambda: first == shop.succeeded(pipeline), "all has succeeded but what waits for http")
        assert done_jobs(done) == Counter(first)
        assert until(lambda: set(rates.asked), "the leader asks") == {"/rates?day=2026-03-01"}
        told = shop.json("run", "explain", ids["revenue"], "-o", "json")
        assert [(gate["state"], gate["awaited"][0]["state"]) for gate in told["gates"]] == [
            ("open", "success"),
            ("open", "success"),
            ("waiting", "queued"),
        ]
        explain = ("run", "explain", ids["rates"], "-o", "json")
        until(lambda: "503" in shop.json(*explain)["gates"][0]["why"], "the current leader has asked")

        rates.ready.set()
        assert shop.ask("run", "wait", pipeline, at="shop").code == 1
        states = shop.states(pipeline)
        assert states == {**dict.fromkeys(ids, "success"), "forecast": "failed", "digest": "upstream_failed"}
        assert shop.ok("run", "list", "--pipeline", pipeline).out.count("shop-pipeline/") == 5

        (tmp_path / "out" / "model").touch()
        assert pipeline in shop.ok("run", "retry", pipeline).out
        assert "success" in shop.ok("run", "wait", pipeline).out
        assert set(shop.states(pipeline).values()) == {"success"}
        assert done_jobs(done) == Counter(dict.fromkeys(ids, 1))  # what had succeeded was not run again
        assert shop.ask("run", "retry", pipeline).code == 4


def done_jobs(file: Path) -> Counter[str]:
    """How often each job has said that it was done."""
    return Counter(line.split()[0] for line in file.read_text().splitlines())
