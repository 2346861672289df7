"""What `prime problems` has found, by kind. The agent has the list of the kinds (`days/findings.py`)."""

from __future__ import annotations

from agent.cli import api
from agent.cli.common import count


def findings_of(response: api.ProblemsAnswer) -> list[api.FindingView]:
    """Return each kind of problem that a response lists, the most urgent first. `--strict` fails if there is one."""
    return response.get("findings", _of_older_agent(response))


def _of_older_agent(response: api.ProblemsAnswer) -> list[api.FindingView]:
    """Return the findings in the response of an agent before 0.26.0, which sends none. No new kind belongs here."""
    findings: list[api.FindingView] = []

    def add(kind: str, number: int, words: str, left_out: int, *, fails_check: bool = False) -> None:
        findings.append(
            {
                "kind": kind,
                "count": number,
                "words": words if number else "",
                "verdict": "",
                "fails_check": fails_check,
                "left_out": left_out,
            }
        )

    missing = response["open_ticks"]
    if missing or response["problem_count"]:
        left_out = response["problem_count"] - len(response["problems"])
        add("missing", missing, count(missing, "missing tick"), left_out, fails_check=missing > 0)
    if events := response.get("failed_event_count"):
        left_out = events - len(response["failed_events"])
        add("failed_events", events, count(events, "failed event"), left_out, fails_check=True)
    if callbacks := response.get("failed_callback_count"):
        left_out = callbacks - len(response["failed_callbacks"])
        add("failed_callbacks", callbacks, count(callbacks, "failed callback"), left_out)
    stale = response["stale_ticks"]
    if stale or response["stale_count"]:
        add("stale", stale, count(stale, "stale tick"), response["stale_count"] - len(response["stale"]))
    if models := response.get("outdated_model_count"):
        left_out = models - len(response["outdated_models"])
        add("outdated_models", models, f"{count(models, 'model')} out of date", left_out)
    if doubtful := response.get("doubtful_tick_count"):
        add("doubtful", doubtful, f"{doubtful} doubtful", doubtful - len(response["doubtful_ticks"]))
    if notes := response.get("notes"):
        add("notes", len(notes), count(len(notes), "note"), 0)
    if ending := response.get("ending_schedule_count"):
        shown = response["ending_schedules"]
        has_ended = any(schedule["ended"] for schedule in shown)
        add("ending_schedules", ending, count(ending, "ending schedule"), ending - len(shown), fails_check=has_ended)
    return findings
