"""`examples/pipeline` replayed from its source down to its last page, over two projects on three agents.

A branch fails, and what failed is picked up without running again what had succeeded.
"""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

from agent.client.client import path
from tests.e2e.cluster import Cluster
from tests.e2e.stories.pipeline import Asked, copied, serving
from tests.framework.waiting import until

BELOW = ("order-items", "refunds", "revenue", "forecast", "daily", "digest")  # orders, in two projects
DAYS = ("2025-12-31", "2026-01-01", "2026-01-02", "2026-01-03")  # whose data the first four ticks of January stand for


def test_what_depends_on_a_job_runs_again_with_it(three: Cluster, tmp_path: Path) -> None:
    out = tmp_path / "out"

    def done(day: str) -> list[str]:
        """The jobs that have said so for a day, in order."""
        file = out / day / "done"
        return [line.split()[0] for line in file.read_text().splitlines()] if file.exists() else []

    with serving() as rates:
        rates.ready.set()
        shop = Asked(three, copied(tmp_path, rates.url, "replay"))
        for name in ("shop", "reports"):
            shop.ok("project", "apply", at=name)
            shop.ok("job", "apply", at=name)
        shop.ok("replay", "create", "rates", "2026-01-01", "2026-01-03", "--wait")

        asked = (
            "replay",
            "create",
            "orders",
            "2026-01-01",
            "2026-01-04",
            "--downstream",
            "--parallel",
            "3",
            "-o",
            "json",
        )
        plan = shop.json(*asked, "--dry-run")
        assert Counter(tick["job"] for tick in plan["ticks"] if tick["run"]) == dict.fromkeys(("orders", *BELOW), 4)
        assert plan["notes"] == [
            "revenue would wait for ticks of rates that have not succeeded and will not be rerun: 1"
        ]
        replay_id = shop.json(*asked)["replay"]["id"]
        until(lambda: "revenue" in done(DAYS[2]), "the third day comes to its revenue")
        until(lambda: "refunds" in done(DAYS[3]), "the fourth day comes as far as it can")
        shop.ok("replay", "create", "rates", "2026-01-04", "--wait")

        def shown() -> Any:
            return shop.json("replay", "show", replay_id, "-o", "json")["replay"]

        ended = until(lambda: (one := shown())["finished_at"] and one, "the replay has ended")
        assert ended["state"] == "failed"
        assert ended["counts"] == {"success": 20, "failed": 4, "upstream_failed": 4}
        assert {one["job"]: one["counts"] for one in ended["jobs"]} == {
            **{key: {"success": 4} for key in ("orders", "order-items", "refunds", "revenue", "daily")},
            "forecast": {"failed": 4},
            "digest": {"upstream_failed": 4},
        }

        (out / "model").touch()
        resumed = shop.ok("replay", "resume", replay_id, "--failed", "--wait")
        assert "ended: 28 success; running: none" in resumed.out
        for day in DAYS:
            order = done(day)
            assert Counter(order) == Counter(("rates", "orders", *BELOW))  # each once, whatever happened
            for job, before in (("revenue", "order-items"), ("revenue", "refunds"), ("refunds", "orders")):
                assert order.index(before) < order.index(job), (day, order)
        for member in three.members:  # any agent tells the same of it (P6)
            runs = member.client().get("/api/v1/runs", replay=replay_id, limit=100, consistent=True)["runs"]
            assert Counter(run["state"] for run in runs) == {"success": 28, "failed": 4, "upstream_failed": 4}
            assert member.client().get(path("replays", replay_id))["replay"]["state"] == "success"
