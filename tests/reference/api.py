"""Generates the routes and error codes of docs/reference/api.md. The OpenAPI document has the types."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from agent.api.app import ROUTES
from agent.api.server.openapi import document
from agent.runtable.apply import REFUSALS
from agent.service.context import STATUS

AGENT: Final = Path(__file__).parents[2] / "agent"
BETWEEN_AGENTS: Final = {"cluster", "leases"}  # refusals there go to other agents, not to clients
_HOLE: Final = "…"
_TOLD: Final = {  # for codes with several messages, or with messages that this module cannot find
    "unknown_model": "the job has no such dbt model",
    "agent_stopped": "the agent is stopping; use another one",
    "archive_damaged": "the archived output is damaged",
    "archive_unreachable": "the output may be archived, but the archive is not available",
    "blob_missing": "no agent that responds has the stored data",
    "bad_proof": "the code or JWT of a sign-in is not valid; the message names the failed check",
    "bad_json": "the body is not valid JSON; the message has line and column",
    "feature_level": "some agents run a release that does not support this yet; upgrade them",
    "bad_token": "unknown or deleted token; create one with `prime token new`",
    "forbidden": "the capability belongs to another attempt, or to none that runs",
    "gone": "the stored data of the run is no longer available",
    "internal": "internal error; the agent's log has the cause under the request id",
    "invalid": "a parameter or field is missing, unknown or of the wrong type; the message names it",
    "invalid_name": "the name has characters that are not allowed, or too many; the message has the rules",
    "invalid_path": "invalid path of an asset or file",
    "joining": "the agent has not joined a cluster yet",
    "logs": "the output cannot be read from the agent's disk",
    "no_grants": "no binding of the access file matches the claims of this person or CI job",
    "no_schedule": "the job has no `schedule.interval`, so it has no ticks; run it with `job run --at TIME`",
    "not_stored": "the run of a tick could not be stored; the leader tries again",
    "no_ticks": "the job has no tick in this period; `job next` shows the next ones",
    "output_away": "the output is on an agent that is lost; it is available again when the agent returns",
    "outcome_unknown": "the request may or may not have been carried out; repeat it with the same key",
    "overloaded": "the agent is busy with other requests; try again",
    "params_invalid": "parameters are missing, unknown or of the wrong type; `problems` lists all errors",
    "provider_unavailable": "the provider of sign-on cannot be reached or used; existing sign-ins still work",
    "spec_invalid": "the submitted files have errors; `problems` lists all, with file, line, column and key",
    "store_failed": "the agent's disk cannot be read or written",
    "tables_differ": "no majority of agents has the same run table, so nothing is accepted",
    "token_wanted": "this needs a token: send `Authorization: Bearer TOKEN`",
    "too_large": "the body or the request exceeds a limit; the message has the limit",
    "too_many_connections": "the agent has reached its limit of connections; try again in a moment",
    "unreachable": "another agent that is needed for the response cannot be reached",
}


def routes(_now: str) -> str:
    """Return a row for each operation."""
    rows = ["| route | role | scope | purpose |", "|---|---|---|---|"]
    for path, operations in document(ROUTES, "")["paths"].items():
        for method, operation in operations.items():
            role = operation["x-role"] or ""
            scope = operation["x-scope"] if role else ""
            rows.append(f"| `{method.upper()} {path}` | {role} | {scope} | {operation['summary']} |")
    return "\n".join(rows)


def codes(_now: str) -> str:
    """Return a row for each error code with its longest message. `…` marks variable parts."""
    found: dict[str, set[int]] = defaultdict(set)
    told: dict[str, str] = {}
    for code in REFUSALS:
        found[code].add(STATUS.get(code, 409))
    for path in sorted(AGENT.rglob("*.py")):
        if path.parent.name not in BETWEEN_AGENTS:
            for code, status, text in _refusals(ast.parse(path.read_text())):
                found[code].add(status)
                told[code] = max(told.get(code, ""), text, key=lambda one: len(one.replace(_HOLE, "")))
    told |= REFUSALS | _TOLD
    rows = (f"| `{code}` | {', '.join(map(str, sorted(found[code])))} | {told[code]} |" for code in sorted(found))
    return "\n".join(["| code | status | meaning |", "|---|---|---|", *rows])


def _refusals(tree: ast.AST) -> Iterator[tuple[str, int, str]]:
    """Yield code, status and message of each `Refusal(...)` with a literal code, and of `unknown(code, what, ...)`."""
    texts: dict[str, str] = {}  # texts that were assigned to variables, in the order of the source
    for node in _in_order(tree):
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=value):
                texts[name] = _text(value, texts)
            case ast.Call(func=ast.Name(id="Refusal"), args=[ast.Constant(value=str(code)), text, *status]):
                given = status[0].value if status and isinstance(status[0], ast.Constant) else 400
                assert isinstance(given, int)
                yield code, given, _text(text, texts)
            case ast.Call(
                func=ast.Name(id="unknown"), args=[ast.Constant(value=str(code)), ast.Constant(value=str(what)), *_]
            ):
                yield code, 404, f"there is no {what} {_HOLE}"


def _in_order(node: ast.AST) -> Iterator[ast.AST]:
    yield node
    for one in ast.iter_child_nodes(node):
        yield from _in_order(one)


def _text(node: ast.expr, texts: dict[str, str]) -> str:
    match node:
        case ast.Constant(value=str(text)):
            return re.sub(r"\s+", " ", text).replace("|", "\\|")
        case ast.JoinedStr(values=parts):
            return "".join(_text(one, texts) for one in parts)
        case ast.Name(id=name):
            return texts.get(name, _HOLE)
        case _:
            return _HOLE
