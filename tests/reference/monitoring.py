"""Alerts and metrics, for docs/reference."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import yaml

from agent.api import metric_definitions

ALERTS: Final = Path(__file__).parents[2] / "deploy" / "prometheus" / "alerts.yaml"


def alerts(_now: str) -> str:
    """A section for each rule."""
    (group,) = yaml.safe_load(ALERTS.read_text())["groups"]
    return "\n".join(_alert(rule) for rule in group["rules"])


def metrics(_now: str) -> str:
    """The table of all metrics."""
    lines: list[str] = []
    for title, group in metric_definitions.GROUPS.items():
        lines += [f"### {title}", "", "| name | type | |", "|---|---|---|"]
        for measure in group:
            labels = f"{{{','.join(measure.labels)}}}" if measure.labels else ""
            lines.append(f"| `{measure.name}{labels}` | {measure.kind} | {measure.text} |")
        lines.append("")
    return "\n".join(lines)


def _alert(rule: dict[str, Any]) -> str:
    told = rule["annotations"]
    summary = re.sub(r"\{\{.*?\}\}", "…", told["summary"])
    after = f"      # for {rule['for']}" if "for" in rule else ""
    severity = rule["labels"]["severity"]
    return f"### {rule['alert']}\n\n{summary} ({severity}). {told['description']}\n\n    {rule['expr']}{after}\n"
