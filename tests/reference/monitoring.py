"""Alerts and metrics, for docs/reference."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import yaml

from agent.api import metric_definitions

ALERTS: Final = Path(__file__).parents[2] / "deploy" / "prometheus" / "alerts.yaml"
RULE_FILES: Final = (ALERTS, ALERTS.with_name("problem-alerts.yaml"))


def alerts(_now: str) -> str:
    """Return a row for each alert. Its expression and its remedy stay in the file."""
    groups = [group for file in RULE_FILES for group in yaml.safe_load(file.read_text())["groups"]]
    rows = [_alert(rule) for group in groups for rule in group["rules"]]
    return "\n".join(["| alert | summary |", "|---|---|", *rows])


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
    summary = rule["annotations"]["summary"].replace("{{ $labels.instance }}", "AGENT")
    summary = re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda label: label[1].upper(), summary)
    summary = re.sub(r"\{\{[^}]*humanizeDuration \}\}", "TIME", summary)
    summary = re.sub(r"\{\{.*?\}\}", "N", summary)
    mark = " (critical)" if rule["labels"]["severity"] == "critical" else ""
    return f"| `{rule['alert']}`{mark} | {summary} |"
