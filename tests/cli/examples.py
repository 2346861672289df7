"""Where the examples are, and which jobs of the warehouse depend on which."""

from __future__ import annotations

from pathlib import Path
from typing import Final

EXAMPLES = Path(__file__).parents[2] / "examples"
WAREHOUSE: Final = EXAMPLES / "warehouse"
MANUAL: Final = "core.order-facts-again"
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
