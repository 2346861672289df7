"""The reader of a folder of DAG files. It runs with the project's Airflow, beside the command line or on an agent.

It only reports facts. `agent/project/airflow/` makes the jobs, refusals and warnings from them.
"""

from __future__ import annotations

import ast
import json
import os
import re
import sys
import tempfile
import zlib
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Any, Final

from prime._contract import OUTPUTS_BYTES_MAX, OUTPUTS_FILE
from prime._dag_contract import (
    ALIAS,
    CONNECTION,
    DAG_FILE,
    FACTS,
    FACTS_OFFSET,
    LAYOUT_DEFAULTS,
    QUERY_IN_IMPORT,
    RELEASES,
    VALUES_FILE,
    VARIABLE,
    job_name,
    secret_name,
    secret_of_file,
    step_name,
)

from ..reporting import Failure, job_folder
from . import deadlines, home, importing, mounts, timetables, version2, version3, watching
from .database.listing import keys_of
from .mount_tree import is_within
from .secret_files import SecretFiles, contents_of

_SKIPPERS: Final = frozenset({"SkipMixin", "BranchMixIn"})
_USES: Final = {
    VARIABLE: r"""Variable\.get\(\s*(?:key=)?["']([^"'{}]+)["']|\bvar\.(?:value|json)\.(?!get\b)(\w+)"""
    r"""|\bvar\.(?:value|json)(?:\.get\(|\[)["']([^"']+)""",
    CONNECTION: r"""(?:get_connection\(|conn_id\s*=)\s*["']([^"'{}]+)["']|{{[^{}]*?\bconn\.(?!get\b)(\w+)"""
    r"""|{{[^{}]*?\bconn(?:\.get\(|\[)["']([^"']+)""",
}
_OR_TIME: Final = ("AssetOrTimeSchedule", "DatasetOrTimeSchedule")
_PARTITIONED: Final = {
    "CronPartitionTimetable": "cron",
    "PartitionedAtRuntime": "runtime",
    "PartitionedAssetTimetable": "assets",
}
_OPTIONS: Final = ("executor", "executor_config", "sla", "wait_for_past_depends_before_skipping")
_DAG_OPTIONS: Final = ("sla_miss_callback", "fail_stop", "fail_fast", QUERY_IN_IMPORT)


def main() -> None:
    """Read the DAGs in the current folder. Arguments: the file for the result, and that with the request."""
    result = Path(sys.argv[1])
    request = json.loads(Path(sys.argv[2]).read_bytes())
    result.write_bytes(_read(request, result.parent))
    os._exit(0)  # a thread that a DAG file has started must not keep this process


def as_attempt() -> None:
    """Read the DAGs of this attempt, and leave the result as its output."""
    values, request = (json.loads((job_folder("in") / name).read_bytes()) for name in (VALUES_FILE, DAG_FILE))
    result = job_folder("out") / OUTPUTS_FILE
    own = Path(os.environ["JOB_DIR"])
    packed = zlib.compress(_read(values | request, own if os.access(own, os.W_OK) else None))
    data = json.dumps({FACTS: "".join(chr(FACTS_OFFSET + byte) for byte in packed)}, ensure_ascii=False).encode()
    if len(data) > OUTPUTS_BYTES_MAX:
        os._exit(Failure("the DAGs have too many tasks for one import; divide them among namespaces").report())
    result.write_bytes(data)
    os._exit(0)


def _read(request: Any, scratch: Path | None) -> bytes:
    """Return the facts as JSON. scratch: a folder that is removed after this process."""
    version = home.installed_version()
    found: dict[str, Any] = {"version": version, "supported": list(RELEASES)}
    if ".".join(version.split(".")[:2]) not in RELEASES:
        return json.dumps(found).encode()
    request = {**LAYOUT_DEFAULTS, **request}
    try:
        contents = contents_of(request["secret_files"], request["hidden"])
    except Failure as failure:
        os._exit(failure.report())
    folder = Path(tempfile.mkdtemp(prefix="airflow-", dir=scratch)).resolve()
    with closing(SecretFiles(contents)) as secret_files:
        return _read_in(mounts.view_of(request, folder, Path.cwd(), secret_files), request, found)


def _read_in(view: mounts.View, request: Any, found: dict[str, Any]) -> bytes:
    """Return the facts as JSON. found: those about Airflow's version."""
    secrets = {name: value for part in request["secrets"] for name, value in part.items()}
    os.environ.update(view.environment(request["variables"]) | secrets)
    if isinstance(view, mounts.MountedView) and view.private:
        importing.redirect(view.local)
        view.folders += view.private
    home.leave_modules()
    home.find_templates_in_home()
    sys.path[:0] = map(os.path.abspath, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    sys.path_importer_cache.clear()  # the mounts did not exist at the start
    keys = keys_of(os.environ, request["variables"], request.get("keys", {}))
    found |= _read_folder(view, version2 if found["version"].startswith("2.") else version3, request["watched"], keys)
    found["mail_needs"] = _mail_needs(found["version"])
    hidden = {name: value for name, value in secrets.items() if re.search(request["sensitive"], f"{name}={value}")}
    used = {secret for name in found["read"] for secret in request["watched"].get(name, [name])}
    importing.explain_lacking_files(found, request["secret_files"], request["hidden"])
    used.update(map(secret_of_file, request["secret_files"].values()))
    importing.withhold(found, hidden | request["hidden"], used, request["sensitive"], _text)
    return view.stored(json.dumps(found, default=str, ensure_ascii=False)).encode(errors="replace")


def _read_folder(
    view: mounts.View, version: Any, watched: Collection[str], listed: Mapping[str, str]
) -> dict[str, Any]:
    folder = Path(os.environ["AIRFLOW__CORE__DAGS_FOLDER"])
    names = view.asset_names()
    reads = importing.Reads(view.folders, watched)
    keys = dict[str, str]()

    def note(prefix: str, key: str, value: str | None) -> None:
        keys[secret_name(prefix, key)] = key
        reads.add(secret_name(prefix, key), has_value=value is not None)

    bag = version.load_folder(str(folder), note, listed)
    errors = {str(folder / file): text for file, text in bag.import_errors.items()}
    defined = _defined_assets(bag.dags.values())
    whole = (dag for dag in bag.dags.values() if not getattr(dag, "parent_dag", None))
    dags: list[dict[str, Any]] = [
        _read_dag(dag, folder, defined, view.folders) | {"watchers": _read_watchers(dag, view)} for dag in whole
    ]
    dags.sort(key=lambda dag: dag["dag_id"])
    for dag in dags:
        dag["schedule"]["condition"] = names.stored(dag["schedule"]["condition"])
        dag["awaited"] = names.stored(dag["awaited"])
        for task in dag["tasks"].values():
            task |= {key: names.stored(task[key]) for key in ("inlets", "outlets", "assets", "watched")}
    return {"dags": dags, "errors": errors, "read": reads.places, "lacking": sorted(reads.lacking), "keys": keys}


def _mail_needs(version: str) -> str:
    """Return the variable or the secret without which Airflow has no mail server; "" if it has one."""
    conf = sys.modules["airflow.configuration"].conf
    if not conf.get("email", "email_backend", fallback="send_email_smtp").endswith("send_email_smtp"):
        return ""
    if version.startswith("2."):
        return "" if conf.get("smtp", "smtp_host") != "localhost" else "AIRFLOW__SMTP__SMTP_HOST"
    connection = secret_name(CONNECTION, conf.get("email", "email_conn_id", fallback="smtp_default"))
    return "" if connection in os.environ or conf.get("secrets", "backend", fallback="") else connection


def _kind(value: object) -> str:
    return type(value).__name__


def _seconds(value: Any) -> float | None:
    return value.total_seconds() if isinstance(value, timedelta) else value


def _option(task: Any, name: str) -> Any:
    return getattr(task, "partial_kwargs", {}).get(name, getattr(task, name, None))


def _classes(task: Any) -> tuple[type, ...]:
    mapped = getattr(task, "operator_class", None)
    return (mapped if isinstance(mapped, type) else type(task)).__mro__


def _read_dag(dag: Any, folder: Path, defined: Mapping[str, Any], roots: Collection[str]) -> dict[str, Any]:
    file = Path(dag.fileloc)
    file = next((above for above in file.parents if above.is_file()), file)  # a zip file
    sources = dict(_sources(dag, roots))
    dates = _dates(dag)
    text = sources.get(str(file), "")
    named = re.search(rf"""(?:["']|def ){re.escape(dag.dag_id)}["'(]""", text)
    return {
        "dag_id": dag.dag_id,
        "job": job_name(dag.dag_id),
        "file": file.relative_to(folder).as_posix(),
        "line": text.count("\n", 0, named.start()) + 1 if named else 1,
        "owner": min(task.owner for task in dag.tasks) if dag.tasks else "",
        "description": dag.description or "",
        "tags": sorted(map(str, dag.tags or ())),
        "schedule": _read_schedule(dag, dates, defined),
        "awaited": [*_awaited(dag.timetable, defined)],
        "max_active_runs": dag.max_active_runs,
        "max_active_tasks": dag.max_active_tasks,
        "disable_after": dag.max_consecutive_failed_dag_runs or 0,
        "starts_paused": bool(dag.is_paused_upon_creation),
        "timeout_s": _seconds(dag.dagrun_timeout),
        "callbacks": [result for result in ("success", "failure") if getattr(dag, f"on_{result}_callback")],
        "options": [name for name in _DAG_OPTIONS if getattr(dag, name, None)],
        "more_options": list(_more_options(dag)),
        "allowed_run_types": sorted(getattr(one, "value", one) for one in getattr(dag, "allowed_run_types", ()) or ()),
        "tasks": {task.task_id: _read_task(task, dates) | _read_assets(task, defined) for task in dag.tasks},
        "loops": dict(_read_loops(dag)),
        "deadlines": [_read_deadline(position, alert) for position, alert in enumerate(deadlines.alerts_of(dag))],
        "sources": dict.fromkeys(sources, ""),  # the command line has the texts
        "secrets": sorted({*_secrets_in("\n".join((*sources.values(), *_templates(dag)))), *_connections(dag)}),
    }


def _loop_of(task: Any) -> Any:
    """Return the group of the loop that contains a task, or None."""
    group = task.task_group
    while group is not None and not hasattr(group, "gate_task_id"):  # a group can be a weak proxy
        group = group.parent_group
    return group


def _read_loops(dag: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    for loop in (loop for loop in map(_loop_of, dag.tasks) if loop is not None):
        ends = {"gate": loop.gate_task_id, "terminal": loop.terminal_task_id}
        yield loop.group_id, {**ends, "max_iterations": loop.max_iterations}


def _read_watchers(dag: Any, view: mounts.View) -> list[dict[str, Any]]:
    stored = view.asset_names().stored
    return [
        {"asset": stored(_definition(asset)), "position": position, **watching.described(trigger, view.stored)}
        for asset, position, trigger in watching.watchers_in(getattr(dag.timetable, "asset_condition", None))
    ]


def _read_deadline(position: int, alert: Any) -> dict[str, Any]:
    interval_s = alert.interval.total_seconds() if isinstance(alert.interval, timedelta) else None
    return {"position": position, "reference": _kind(alert.reference), "interval_s": interval_s}


def _more_options(dag: Any) -> Iterator[str]:
    if getattr(dag, "access_control", None):
        yield "access_control"
    condition = None if _kind(dag.timetable) in _PARTITIONED else getattr(dag.timetable, "asset_condition", None)
    if getattr(dag.timetable, "batch_asset_events", False) and not getattr(condition, "requires_batching", True):
        yield "batch_asset_events"  # `A & B` requires it, and prime combines those events too


def _delays_retries(policy: Any) -> bool:
    """Return whether a rule of a retry policy, or of those that it chains, sets the delay of a retry."""
    if _kind(policy) == "ChainRetryPolicy":
        return any(map(_delays_retries, getattr(policy, "policies", ())))
    rules = policy.rules if _kind(policy) == "ExceptionRetryPolicy" else ()
    return any(getattr(rule.action, "value", rule.action) == "retry" and rule.retry_delay is not None for rule in rules)


def _dates(dag: Any) -> dict[str, Any]:
    """Return the dates between which any task of a DAG runs. `default_args` gives them only to the tasks."""
    starts, ends = ([getattr(task, name) for task in dag.tasks] for name in ("start_date", "end_date"))
    return {
        "start_date": min(filter(None, starts), default=dag.start_date),
        "end_date": max(ends) if ends and all(ends) else dag.end_date,
    }


def _read_task(task: Any, dates: Mapping[str, Any]) -> dict[str, Any]:
    groups = list(task.iter_mapped_task_groups())
    mapped = [group._expand_input for group in groups]
    mapped += [task._get_specified_expand_input()] if hasattr(task, "_get_specified_expand_input") else []
    classes = [one.__name__ for one in _classes(task)]
    options = [name for name in _OPTIONS if _option(task, name)]
    options += ["retry_delay in retry_policy"] if _delays_retries(_option(task, "retry_policy")) else []
    options += ["ExternalTaskMarker"] if "ExternalTaskMarker" in classes else []
    own_dates = [name for name, date in dates.items() if getattr(task, name) not in (date, None)]
    is_quiet = not (task.on_execute_callback or task.on_success_callback or task.outlets)
    return {
        "step": step_name(task.task_id),
        "classes": classes,
        "after": sorted(task.upstream_task_ids),
        "rule": getattr(task.trigger_rule, "value", task.trigger_rule),
        "length": _length(mapped[0]) if mapped else None,
        "expansions": len(mapped),
        "group": groups[0].group_id if groups else None,
        "skips": not _SKIPPERS.isdisjoint(classes),
        "empty": bool(task.inherits_from_empty_operator) and is_quiet,
        "setup": task.is_setup,
        "teardown": task.is_teardown,
        "counts": not task.is_teardown or bool(task.on_failure_fail_dagrun),
        "setups": [] if task.is_teardown else sorted(one.task_id for one in task.get_upstreams_only_setups()),
        "retries": task.retries or 0,
        "delay_s": _seconds(task.retry_delay),
        "backoff": _factor(task.retry_exponential_backoff),
        "max_delay_s": _seconds(task.max_retry_delay),
        "pool": task.pool or "",
        "priority": task.priority_weight,
        "pool_slots": task.pool_slots,
        "queue": _option(task, "queue") or "default",
        "max_active": _option(task, "max_active_tis_per_dag") or 0,
        "past": bool(task.depends_on_past or _option(task, "wait_for_downstream")),
        "past_below": bool(_option(task, "wait_for_downstream")),
        "at_once": _option(task, "max_active_tis_per_dagrun") or _option(task, "max_active_tis_per_dag") or 0,
        "reports": any(_option(task, name) for name in ("on_failure_callback", "on_retry_callback", "email")),
        "mails": bool(_option(task, "email")) and _option(task, "email_on_failure") is not False,
        "options": options,
        **{name: getattr(task, name).isoformat() for name in own_dates},
        "run_as_user": _option(task, "run_as_user") or "",
        "loop": getattr(_loop_of(task), "group_id", ""),
        "aliases": [one.name for one in task.outlets or () if _kind(one).endswith("Alias")],
        "inlet_aliases": [one.name for one in task.inlets or () if _kind(one).endswith("Alias")],
    }


def _factor(backoff: Any) -> float:
    """Return by which factor the delay of retries grows. Before 3.2, Airflow has only a switch."""
    if backoff is True or (backoff and home.installed_version().startswith(("2.", "3.0.", "3.1."))):
        return 2
    return float(backoff) if backoff and backoff > 0 else 1


def _defined_assets(dags: Collection[Any]) -> dict[str, Any]:
    """Return the assets of all watchers and tasks under the keys of their references, such as `name orders`."""
    conditions = (getattr(dag.timetable, "asset_condition", None) for dag in dags)
    watched = (asset for one in conditions for asset, _position, _trigger in watching.watchers_in(one))
    used = (one for dag in dags for task in dag.tasks for one in (*(task.inlets or ()), *(task.outlets or ())))
    whole = (one for one in (*watched, *used) if _uri(one) and hasattr(one, "group"))  # Airflow 2 has no references
    return {f"{field} {getattr(one, field)}": one for one in whole for field in ("name", "uri")}


def _read_assets(task: Any, defined: Mapping[str, Any]) -> dict[str, Any]:
    """Return the inlets and outlets of a task."""
    given = ([_resolved(one, defined) for one in listed or ()] for listed in (task.inlets, task.outlets))
    inlets, outlets = ([*filter(_uri, listed)] for listed in given)
    whole = (one for one in (*inlets, *outlets) if hasattr(one, "group"))
    return {
        "inlets": [one.uri for one in inlets],
        "outlets": [one.uri for one in outlets],
        "assets": [*map(_definition, whole)],
        "watched": [one.uri for one in (*inlets, *outlets) if getattr(one, "watchers", None)],
    }


def _definition(asset: Any) -> dict[str, Any]:
    return {field: getattr(asset, field) for field in ("name", "uri", "group", "extra")}


def _awaited(timetable: Any, defined: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the definitions of the assets on which a DAG is scheduled."""
    parts = [getattr(timetable, name, None) for name in ("asset_condition", "dataset_condition")]
    while parts:
        part = _resolved(parts.pop(), defined)
        if "Alias" in _kind(part):  # it would ask for its assets
            continue
        if not _uri(part):
            parts += getattr(part, "objects", ())
        elif hasattr(part, "group"):
            yield _definition(part)
        elif "Dataset" in _kind(part):  # and not an `Asset.ref` without a definition
            yield {"name": part.uri, "uri": part.uri, "group": "dataset", "extra": {}}


def _resolved(asset: Any, defined: Mapping[str, Any]) -> Any:
    """Return the asset that an `Asset.ref` stands for, if it is defined. Any other object stays as it is."""
    field = {"AssetNameRef": "name", "AssetUriRef": "uri"}.get(_kind(asset))
    return defined.get(f"{field} {getattr(asset, field)}", asset) if field else asset


def _uri(asset: object) -> str:
    uri = getattr(asset, "uri", None)
    return uri if isinstance(uri, str) else ""


def _length(value: Any) -> list[Any]:
    """Return a formula for the number of values in an argument of expand()."""
    match _kind(value):
        case "PlainXComArg":
            return ["xcom", value.operator.task_id, value.key]
        case "MapXComArg":
            return _length(value.arg)
        case "ZipXComArg":
            return ["min" if _kind(value.fillvalue) == "ArgNotSet" else "max", *map(_length, value.args)]
        case "ConcatXComArg":
            return ["sum", *map(_length, value.args)]
        case "DictOfListsExpandInput":
            return ["product", *map(_length, value.value.values())]
        case "ListOfDictsExpandInput":
            return _length(value.value)
    return ["fixed", len(value)] if hasattr(value, "__len__") else ["unknown"]


def _read_schedule(dag: Any, dates: Mapping[str, Any], defined: Mapping[str, Any]) -> dict[str, Any]:
    whole = dag.timetable
    table = whole.timetable if _kind(whole) in _OR_TIME else whole

    def field(owner: Any, *names: str) -> Any:
        found = (getattr(owner, each) for name in names for each in (name, f"_{name}") if hasattr(owner, each))
        return next(found, None)

    parts = field(table, "timetables") or [table]
    zone = field(parts[0], "timezone") or dag.timezone
    delta = field(table, "delta")
    size = field(parts[0], "interval")
    partitioned = _PARTITIONED.get(_kind(whole), "")
    on_assets = "Triggered" in _kind(whole) or table is not whole or partitioned == "assets"
    start, end = dates.values()
    is_own = not all(type(one).__module__.startswith("airflow.") for one in (whole, table))
    is_own = is_own or type(table).__module__.startswith("airflow.example_dags.")
    is_irregular = is_own or _kind(table) == "EventsTimetable" or "relativedelta" in (_kind(delta), _kind(size))
    by_time = not re.search("Triggered|Continuous|Partition", " ".join(one.__name__ for one in type(table).__mro__))
    if not by_time and is_own and getattr(whole, "partitioned_at_runtime", False):  # its tasks choose the keys
        by_time = True
        partitioned = "runtime"
    return {
        "timetable": _kind(table),
        "partitioned": "" if home.installed_version().startswith("3.2.") else partitioned,  # its mappers differ
        "run_offset": field(table, "run_offset") or 0 if partitioned == "cron" else 0,
        "is_own": is_own,
        "listed": timetables.listed(table, start, end, catchup=dag.catchup) if is_irregular and by_time else None,
        "crons": [str(cron) for part in parts if (cron := field(part, "expression"))],
        "on_assets": on_assets,
        "zone": getattr(zone, "name", zone),
        "every_s": delta.total_seconds() if isinstance(delta, timedelta) else None,
        "size_s": size.total_seconds() if isinstance(size, timedelta) else (None if size else 0),
        "condition": _condition(field(whole, "asset_condition", "dataset_condition"), defined) if on_assets else None,
        "start": start and start.isoformat(),
        "end": end and end.isoformat(),
        "catchup": bool(dag.catchup),
    }


def _condition(given: Any, defined: Mapping[str, Any]) -> Any:
    """Return a name, or `all` or `any` with the conditions below it. None stands for a part that is not supported."""
    if "Alias" in _kind(given):
        return ALIAS + given.name
    if _uri(asset := _resolved(given, defined)):
        return asset.uri
    objects = getattr(given, "objects", ())
    if not (parts := [_condition(part, defined) for part in objects]) or None in parts:
        return None
    return ["all" if _kind(given).endswith("All") else "any", *parts]


@cache
def _text(file: str) -> str:
    return Path(file).read_text(errors="replace") if Path(file).is_file() else ""


@cache
def _imported_by(file: str) -> list[str]:
    """Return the files of the loaded modules that a file names in its imports."""
    names: list[str] = []
    with suppress(SyntaxError, ValueError):
        for node in ast.walk(ast.parse(_text(file))):
            if isinstance(node, ast.Import):
                names += (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module:
                names += (node.module, *(f"{node.module}.{alias.name}" for alias in node.names))
    return [getattr(sys.modules.get(name), "__file__", None) or "" for name in names]


def _sources(dag: Any, roots: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the file of a DAG and the project's files that it imports, with their texts."""
    files = [dag.fileloc]
    for file in files:  # grows in the loop
        yield file, _text(file)
        files += sorted(
            {one for one in _imported_by(file) if any(is_within(one, root) for root in roots)}.difference(files)
        )


def _templates(dag: Any) -> Iterator[str]:
    """Yield the templates of all tasks. Airflow has replaced the names of `.sql` and `.sh` files by their texts."""
    for task in dag.tasks:
        for value in (_option(task, name) for name in task.template_fields):
            yield from (one for one in (value if isinstance(value, list) else [value]) if isinstance(one, str))


def _secrets_in(text: str) -> Iterator[str]:
    for prefix, pattern in _USES.items():
        yield from (secret_name(prefix, "".join(groups)) for groups in re.findall(pattern, text))


def _connections(dag: Any) -> Iterator[str]:
    """Yield the Connections that operators name, also by default."""
    for task in dag.tasks:
        for name, value in {**getattr(task, "__dict__", {}), **getattr(task, "partial_kwargs", {})}.items():
            if not name.endswith("conn_id") or not isinstance(value, str):
                continue
            if value and "{{" not in value:  # a template gives its name only in a run
                yield secret_name(CONNECTION, value)


if __name__ == "__main__":
    as_attempt()
