"""The graph of `examples/warehouse`, dependency by dependency."""

from __future__ import annotations

from typing import Final

from agent.jobspec.render.resources import Resources
from agent.project.folder import load_folder
from agent.project.offline_checks import check, validate
from tests.cli.test_examples import EXAMPLES

WAREHOUSE: Final = EXAMPLES / "warehouse"
MANUAL: Final = "core.order-facts-again"
"""It writes the same table as `core.order-facts` and has no schedule: it is drawn, and no run waits for it."""
INFERRED: Final = {
    "core.customer-lifetime": "core.order-facts",  # and its own table, which it adds to
    "core.customers": "ingestion.customers",
    "core.delivery-times": "core.order-facts core.shipments",
    "core.funnel": "core.order-facts core.sessions",
    "core.order-facts": "core.order-items core.orders core.payments core.refunds",
    "core.order-facts-again": "core.orders",
    "core.order-items": "core.products ingestion.order-items",
    "core.orders": "core.customers ingestion.orders",
    "core.payments": "ingestion.payments ingestion.rates",
    "core.product-sales": "core.order-items core.products",
    "core.products": "ingestion.products",
    "core.refunds": "ingestion.rates ingestion.refunds",
    "core.sessions": "ingestion.sessions",  # which writes a table for each day
    "core.shipments": "core.orders ingestion.shipments",
    "finance.closing": "finance.revenue finance.taxes",
    "finance.order-facts": "core.order-facts",
    "finance.revenue": "finance.order-facts",
    "finance.taxes": "finance.revenue",
    "reports.customers": "core.customer-lifetime core.customers ingestion.campaigns",
    "reports.products": "core.product-sales",
    "reports.sales": "core.funnel core.order-facts",
}
WRITTEN: Final = {"finance.closing": "core.delivery-times", "reports.products": "core.delivery-times"}


def test_each_job_depends_on_the_writers_of_what_it_reads() -> None:
    folder = load_folder(WAREHOUSE)
    report = validate(folder)
    assert (report.jobs, report.problems) == (31, [])
    resources: dict[str, Resources] = {}
    written: dict[str, str] = {}
    for job in folder.jobs():
        parsed, _problems, found = check(folder, job)
        assert parsed.job is not None
        resources[parsed.job.name] = found
        if parsed.job.dependencies:
            written[parsed.job.name] = " ".join(one.job for one in parsed.job.dependencies)
    inferred = {
        name: " ".join(
            other
            for other, of in sorted(resources.items())
            if of.destination in found.sources and other not in (name, MANUAL)
        )
        for name, found in resources.items()
    }
    assert {name: upstreams for name, upstreams in inferred.items() if upstreams} == INFERRED
    assert written == WRITTEN
