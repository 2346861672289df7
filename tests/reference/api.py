"""Generates the routes and error codes of docs/reference/api.md. The OpenAPI document has the types."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Final

from agent.api.all_routes import ROUTES
from agent.api.server.openapi import document
from agent.runtable.apply import REFUSALS
from agent.service.context import STATUS

AGENT: Final = Path(__file__).parents[2] / "agent"
BETWEEN_AGENTS: Final = {"cluster", "leases"}  # refusals there go to other agents, not to clients
_HOLE: Final = "…"
_SUBJECTS: Final = {
    "Runs and pipelines": {"runs", "pipelines", "requests", "webhook", "imported", "approvals"},
    "Problems, repairs and replays": {"problems", "days", "repairs", "repair-plans", "replays", "replay-plans"},
    "Jobs and schedules": {"jobs", "schedules", "plan", "unchanged", "graph"},
    "Tables": {"table", "tables", "model-graph"},
    "Projects": {"projects", "tests"},
    "Access": {"access", "me", "tokens", "login", "logout", "sessions"},
    "Cluster": {"cluster", "healthz", "readyz", "metrics"},
}
_OTHER: Final = "Other routes"
_MEANINGS: Final = {  # for codes whose messages differ, have variable parts, or cannot be found by this module
    "address_taken": "another agent already uses this address",
    "admin_token_needed": "SSO requires an admin token that never expires",
    "after_end": "the period ends after the job's `end_date`",
    "agent_away": "the agent is not responding, so its archive status is unknown",
    "agent_responds": "the agent is responding, so its work may still be running",
    "agent_stopped": "the agent is stopping; use another one",
    "ambiguous_event": "several notifications match this short id",
    "ambiguous_job": "several projects have a job with this name",
    "ambiguous_pipeline": "several pipelines match this short id",
    "ambiguous_replay": "several replays match this short id",
    "ambiguous_run": "several runs match this short id",
    "ambiguous_table": "several tables have this name",
    "apply_again": "the DAG was applied by an earlier release",
    "archive_damaged": "the archived output is damaged",
    "archive_unreachable": "the output may be archived, but the archive is not available",
    "bad_body": "the body cannot be read",
    "bad_json": "the body is not valid JSON",
    "bad_proof": "the sign-in code or JWT is invalid",
    "bad_request": "the request is not valid HTTP",
    "bad_token": "the token is unknown or deleted",
    "before_start": "the period begins before the job's `start_date`",
    "blob_missing": "no reachable agent has the stored data",
    "body_timeout": "the body did not arrive in time",
    "causes_unread": "the agent is still reading the causes of failed runs",
    "content_encoding": "the body has an encoding other than gzip or deflate",
    "draining": "the agent is being drained",
    "event_superseded": "the run has since succeeded, and the notification would reopen its alert",
    "external": "the run was imported from another scheduler",
    "feature_level": "some agents run a release that does not support this yet; upgrade them",
    "files_missing": "the agent lacks some files; repeat the request with them in `archives`",
    "forbidden": "the capability belongs to another attempt, or to one that is not running",
    "foreign_host": "a request without a token must have a loopback name as `Host`",
    "gone": "the run's stored data is no longer available",
    "history_incomplete": "the agent is still copying finished runs; use another one",
    "in_future": "the period ends in the future",
    "in_pipeline": "the run cannot be replaced, because other runs in its pipeline depend on it",
    "incomplete_input": "a job reads several ticks of an upstream job, but a pipeline runs only one",
    "internal": "internal error; search the agent's log for the request ID",
    "invalid": "a parameter or field is missing, unknown or of the wrong type",
    "invalid_files": "a file archive is invalid",
    "invalid_name": "the name is too long or contains invalid characters",
    "invalid_partitions": "some partition keys were rejected, and the others were stored",
    "invalid_path": "invalid asset or file path",
    "job_elsewhere": "another namespace in the project has a job with this name",
    "keys_exposed": "only admins may change code or secrets while tasks can read an agent's keys",
    "cli_too_old": "the CLI of an earlier release cannot apply jobs to an upgraded cluster",
    "new_defaults": "jobs from an earlier release would get new defaults; send `accept_defaults`",
    "jobs_changed": "a job in `unchanged`, or its project, has changed; send its files in `specs`",
    "joining": "the agent has not joined a cluster yet",
    "lease_too_short": "a lease this short could expire during an election",
    "logs": "the output cannot be read from the agent's disk",
    "media_type": "the `Content-Type` is not `application/json`",
    "missing_dependency": "an upstream job is not applied",
    "never_captured": "the attempt never started, so it has no output",
    "length_required": "an upload needs a `Content-Length` header",
    "no_grants": "no binding in the access file matches the caller's claims",
    "no_leader": "too few agents can reach each other; nothing was changed",
    "no_models": "the job has no dbt models",
    "no_pipeline": "the run has no pipeline or tick, so it has no downstream runs",
    "no_previous_run": "there is no earlier run to compare with",
    "no_room": "the agents have no room for the upload, within `values-max` or on their disks",
    "no_schedule": "the job has no schedule, and so no ticks",
    "no_sql": "no compiled SQL is stored for the model or test",
    "no_state": "the job declares no `state`",
    "no_ticks": "the job has no tick in this period",
    "in_store": "the result is in the job's `store`, which agents do not read; use `prime.Client.value`",
    "not_json": "the result is neither JSON nor a single file; use `prime.Client.value`",
    "policy_needed": "a second team with the `user` role requires a policy",
    "several_results": "the run has several results; choose one with `instance`",
    "no_value": "the instance has not succeeded, so it has no return value",
    "no_vote": "the agent is not a voter, so it cannot become the leader",
    "not_allowed": "the caller does not have permission",
    "not_applied_yet": "the agent has not reached the requested log index yet",
    "not_stored": "a scheduled run could not be stored; the leader will retry",
    "nothing_to_retry": "everything has already succeeded",
    "older_tick": "a later tick has run, so the retry needs `older`",
    "outcome_unknown": "the request may or may not have been carried out; repeat it with the same key",
    "outdated": "the job has a new `revision`, so the run's results cannot be kept",
    "output_away": "the logs are on a lost agent, and unavailable until it returns",
    "output_lost": "the agent that ran the attempt has lost its output",
    "output_removed": "retention has deleted the output",
    "overloaded": "the agent is busy with other requests; try again",
    "params_invalid": "parameters are missing, unknown or of the wrong type; `problems` lists all errors",
    "partition_needed": "the job is partitioned, so the request must name one key",
    "plan_changed": "the plan differs from its preview, or a change to the job altered the replay plan",
    "provider_unavailable": "the SSO provider is unreachable or unusable; existing sessions still work",
    "run_not_final": "the run has not finished",
    "saved_cluster_runs": "the snapshot's source cluster may still be running",
    "spec_invalid": "the submitted files have errors; `problems` lists all, with file, line, column and key",
    "still_outdated": "the dbt models would stay out of date after the dismissal",
    "store_failed": "the agent's disk cannot be read or written",
    "tables_differ": "no majority of agents has the same run table, so nothing is accepted",
    "token_expired": "the token has expired",
    "token_wanted": "a token is required: send `Authorization: Bearer TOKEN`",
    "too_large": "the request exceeds a size limit",
    "too_many_agents": "adding an agent would exceed an agent's open file limit",
    "too_many_connections": "the agent has reached its connection limit; try again in a moment",
    "too_many_followers": "too many streams or long polls are open",
    "too_many_partitions": "the project would have more than 10,000 partition members",
    "too_many_runs": "the period contains too many runs to search",
    "too_many_ticks": "the period has too many ticks",
    "too_many_uploads": "the namespace has too many uploads that no run has used",
    "unavailable": "stored data cannot be read now, or no other agent has the key for a new secret",
    "unknown_attempt": "the attempt does not exist, or is no longer kept",
    "unknown_code": "the job has no such code version",
    "unknown_file": "the job has no such file",
    "unknown_model": "the job has no such dbt model",
    "unknown_problem": "no such open problem",
    "unknown_repair": "no such repair",
    "unknown_request": "the caller has not used this idempotency key, or it has expired",
    "unreachable": "the request depends on an unreachable agent",
    "workspace_lost": "the run's workspace files are unavailable",
}


def routes(_now: str) -> str:
    """Return a table for each subject, with a row for each operation."""
    rows: dict[str, list[str]] = defaultdict(list)
    for path, operations in sorted(document(ROUTES, "")["paths"].items()):
        for method, operation in operations.items():
            role = operation["x-role"] or ""
            rows[_subject(path)].append(f"| `{method.upper()} {path}` | {role} | {operation['summary']} |")

    lines: list[str] = []
    for subject in [*_SUBJECTS, _OTHER]:
        lines += [f"### {subject}", "", "| route | role | purpose |", "|---|---|---|", *rows[subject], ""]
    return "\n".join(lines)


def _subject(path: str) -> str:
    """Return the first subject that has one of the words of a path."""
    for subject, words in _SUBJECTS.items():
        if words.intersection(path.split("/")):
            return subject
    return _OTHER


def codes(_now: str) -> str:
    """Return a row for each error code with its meaning: by default its longest message, without the advice."""
    found: dict[str, set[int]] = defaultdict(set)
    told: dict[str, str] = {}
    for code in REFUSALS:
        found[code].add(STATUS.get(code, 409))
    for path in sorted(AGENT.rglob("*.py")):
        if path.parent.name not in BETWEEN_AGENTS:
            source = path.read_text()
            if "Refusal(" not in source and "unknown(" not in source:  # parsing every file takes seconds
                continue
            for code, status, text in _refusals(ast.parse(source)):
                found[code].add(status)
                told[code] = max(told.get(code, ""), text, key=lambda one: len(one.replace(_HOLE, "")))
    told |= REFUSALS

    rows = []
    for code in sorted(found):
        cause, _, _advice = told.get(code, "").partition("; ")
        statuses = ", ".join(map(str, sorted(found[code])))
        rows.append(f"| `{code}` | {statuses} | {_MEANINGS.get(code, cause)} |")
    return "\n".join(["| code | status | meaning |", "|---|---|---|", *rows])


def _refusals(tree: ast.AST) -> Iterator[tuple[str, int, str]]:
    """Yield code, status and message of each `Refusal(...)` with a literal code, and of `unknown(code, what, ...)`."""
    texts: dict[str, str] = {}  # texts that were assigned to variables, in the order of the source
    for node in _in_order(tree):
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=value):
                texts[name] = _text(value, texts)
            case ast.Call(func=ast.Name(id="Refusal"), args=[ast.Constant(value=str(code)), text, *status]):
                yield code, _status(status), _text(text, texts)
            case ast.Call(
                func=ast.Name(id="unknown"), args=[ast.Constant(value=str(code)), ast.Constant(value=str(what)), *_]
            ):
                yield code, 404, f"there is no {what} {_HOLE}"


def _status(arguments: list[ast.expr]) -> int:
    match arguments:
        case [ast.Constant(value=int(status)), *_]:
            return status
        case [ast.Attribute(value=ast.Name(id="HTTPStatus"), attr=name), *_]:
            return HTTPStatus[name].value
    return 400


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
