"""Random params and filters, drawn from few enough values that they often match."""

from __future__ import annotations

import random
from typing import Any

from agent.jobspec.files import params
from agent.jobspec.jobspec import ParamSpec, ParamType
from agent.jobspec.param_filters import ParamFilter

ZONES = ("Europe/Berlin", "Asia/Jakarta")
TEXTS = {
    ParamType.STRING: ["acme", "7", "07", "", "true", "北京", "2026-03-29", "a b.csv"],
    ParamType.INTEGER: ["7", "07", "+7", "1", "0", "1" + "0" * 22],
    ParamType.NUMBER: ["7.0", "7", "1e22", "0.5", "-0.0"],
    ParamType.BOOLEAN: ["true", "yes", "false", "1"],
    ParamType.DATE: ["2026-03-29", "2026-03-30"],
    ParamType.DATETIME: ["2026-03-29", "2026-03-29T02:30:00", "2026-03-29T01:30:00Z", "2026-03-29T08:30:00+07:00"],
    ParamType.JSON: ["7", "null", '"acme"', "[7, [true]]", "[1.0]", '{"a": 1, "b": 2}', '{"b": 2.0, "a": true}'],
}
PATHS = ["/inbox/eu/a.csv", "/inbox/us/a.csv", "s3://inbox/b.csv", "a.csv", "/deep" * 70 + "/eu/a.csv"]
NAMES = ("x", "y")


def draw_params(chance: random.Random) -> tuple[dict[str, ParamSpec], dict[str, Any]]:
    """Return a version of a job's params, and a run's values for them."""
    drawn = {name: _param(chance) for name in NAMES if chance.random() < 0.8}
    if chance.random() < 0.5:
        drawn["event"] = ParamSpec(type=ParamType.JSON), _event(chance)
    if chance.random() < 0.05:
        drawn |= {f"more{number}": (ParamSpec(), "acme") for number in range(chance.randint(58, 66))}
    return {name: spec for name, (spec, _) in drawn.items()}, {name: value for name, (_, value) in drawn.items()}


def draw_filter(chance: random.Random) -> ParamFilter:
    """Return a filter that some drawn params satisfy."""
    name = chance.choice([*NAMES * 3, "x.a", "event.path", "event.order.id", "event.rows"])
    if name == "event.path":
        return ParamFilter(name, chance.choice([*PATHS, "eu/a.csv", "b.csv", "inbox/b.csv"]))
    kind = chance.choice(list(TEXTS)) if name in NAMES else ParamType.INTEGER
    return ParamFilter(name, chance.choice(TEXTS[kind]))


def _param(chance: random.Random) -> tuple[ParamSpec, Any]:
    kind = chance.choice(list(ParamType))
    if kind is ParamType.FILE:
        return ParamSpec(type=kind), {"name": chance.choice(["a_b.csv", "acme"]), "size": 7}
    spec = ParamSpec(type=kind, timezone=chance.choice(ZONES)) if kind is ParamType.DATETIME else ParamSpec(type=kind)
    values = [params.checked(spec, chance.choice(TEXTS[kind])) for _ in range(chance.choice([1, 1, 1, 2, 3]))]
    return spec, values[0] if len(values) == 1 else values


def _event(chance: random.Random) -> dict[str, Any]:
    rows = list(range(chance.choice([0, 2, 55, 100])))
    return {"path": chance.choice(PATHS), "order": {"id": chance.choice([7, "07", True])}, "rows": rows}
