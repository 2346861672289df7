"""The instances of a job as written in its file: the task, the hooks, and the window of the task."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from typing import Any, Final

from msgspec import UNSET, UnsetType

from agent.jobspec.files.approval import read_approval
from agent.jobspec.files.artifacts import read_artifacts
from agent.jobspec.files.asset_parsers import SOURCES_MAX
from agent.jobspec.files.conditions import read_when, reject_when
from agent.jobspec.files.environment import read_environment
from agent.jobspec.files.item_lists import listed
from agent.jobspec.files.keywords import INSTANCE_KEYWORDS
from agent.jobspec.files.node_reader import CHARACTERS, Reader
from agent.jobspec.files.requirements import read_requirements
from agent.jobspec.files.retry import read_hook_retry
from agent.jobspec.jobspec import (
    AlertSpec,
    ForEachSpec,
    HookSpec,
    HookType,
    SlaMissAlert,
    TaskSpec,
    TriggerRule,
    WindowSpec,
)
from agent.jobspec.template.literals import go_quote
from agent.jobspec.timing import cron, window
from agent.jobspec.yaml_document import NULL_WORDS, Scalar, is_null, shorten
from prime._contract import ITEMS_MAX

VERSIONS: Final = (1, 2, 3)
INSTANCE_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_\-.]{0,99}")
"""The names of tasks, hooks and plugins. They become parts of paths and of container names."""
INSTANCE_EXPECTED: Final = f"a plugin name of 1 to 100 {CHARACTERS}"
_CONFIG_KEY = re.compile(r"[A-Za-z_][A-Za-z0-9_.\-]*")
OF_JOB: Final = ("workdir", "keep", "volumes")  # top-level keys that users may put on a task or a step
_OF_METADATA: Final = {"memory": "metadata.resource.request.memory", "memory_limit": "metadata.resource.limit.memory"}
_MEMORY: Final = re.compile(r"[0-9]+(\.[0-9]+)?(k|[MGTPE]|[KMGTPE]i)?")  # a Kubernetes quantity without an exponent
_EMPTY_IN_CONFIG: Final[dict[str, Collection[str]]] = {
    **dict.fromkeys(("shell", "container"), ()),
    **dict.fromkeys(("python", "sql", "dbt"), ("null",)),  # an Optimus project can have its own plugins of these names
}
"""For prime's plugins, the spellings of null that a config accepts. Other plugins accept all, as Optimus does."""
EXECUTOR: Final = re.compile(r"[a-z][a-z0-9_\-]*")


def read_task(reader: Reader, version: int, freed: Collection[str]) -> TaskSpec:
    """Read a job's `task`. `version` is the job's and selects the rules of the window; 0 = unknown."""
    task = TaskSpec(**task_keys(reader, "name", freed), window=task_window(reader, version))
    reject_when(reader)
    reader.close(
        dict.fromkeys(("run", "retries", "retry_delay", "reads", "writes", *OF_JOB), "the top level of the job")
        | _OF_METADATA
    )
    return task


def task_keys(reader: Reader, plugin_key: str, freed: Collection[str]) -> dict[str, Any]:
    """Read what a task and a step have in common, as fields of `TaskSpec`. freed: see `read_environment`."""
    return {
        "name": _plugin(reader, plugin_key),
        "version": reader.string("version", ""),
        **_config_keys(reader, plugin_key, freed),
        "requirements": read_requirements(reader),
        **read_artifacts(reader),
        "executor": read_executor(reader),
        "timeout_s": reader.duration("timeout", None),
        "allow_failure": reader.boolean("allow_failure", False),
        "skip_exit_code": _exit_codes(reader, "skip_exit_code"),
        "latest_only": reader.boolean("latest_only", False),
        "for_each": _for_each(reader),
        "approval": read_approval(reader),
        "alert": _alert(reader),
    }


def read_hook(reader: Reader, freed: Collection[str]) -> HookSpec:
    """Read one of a job's `hooks`."""
    hook = HookSpec(
        name=_plugin(reader, "name"),
        instance=reader.string("instance", "", pattern=INSTANCE_NAME, expected=f"1 to 100 {CHARACTERS}"),
        after=reader.strings("after"),
        version=reader.string("version", ""),
        **_config_keys(reader, "name", freed),
        requirements=read_requirements(reader),
        hooktype=reader.choice("hooktype", HookType, None),
        executor=read_executor(reader),
        timeout_s=reader.duration("timeout", None),
        trigger_rule=reader.choice("trigger_rule", TriggerRule, None),
        allow_failure=reader.boolean("allow_failure", False),
        skip_exit_code=_exit_codes(reader, "skip_exit_code"),
        latest_only=reader.boolean("latest_only", False),
        alert=_alert(reader),
        retry=read_hook_retry(reader),
        discards_steps=reader.boolean("discards_steps", True) if reader.has("discards_steps") else UNSET,
        when=read_when(reader),
        **read_artifacts(reader),
    )
    if hook.discards_steps and hook.hooktype is not HookType.TEARDOWN:
        reader.problem("discards_steps", "only applies to teardown hooks; set `hooktype: teardown`, or remove the key")
    reader.find("type")
    reader.close(keywords=INSTANCE_KEYWORDS)
    return hook


def _plugin(reader: Reader, key: str) -> str:
    if not reader.has(key):
        reader.missing(key, "there is nothing to run; add `run: COMMAND`, or name a plugin here")
        return ""
    return reader.required(key, INSTANCE_EXPECTED, pattern=INSTANCE_NAME)


def read_memory(reader: Reader, key: str) -> str:
    """Return an amount of memory, or "" if none is given."""
    return reader.size(key, _MEMORY, "a size such as 512Mi or 2Gi")


def read_executor(reader: Reader) -> str:
    """Return the name of an executor, or "" if none is given."""
    return reader.string("executor", "", pattern=EXECUTOR, expected="an executor such as docker or process")


def _config_keys(reader: Reader, plugin_key: str, freed: Collection[str]) -> dict[str, Any]:
    """Read an instance's `config`, `env` and `secrets`."""
    plugin = reader.find(plugin_key)
    empty = _EMPTY_IN_CONFIG.get(plugin.text if isinstance(plugin, Scalar) else "", NULL_WORDS)
    config = read_config(reader, "config", empty)
    return {"config": config, **read_environment(reader, freed, config)}


def read_config(reader: Reader, key: str, empty: Collection[str] = ()) -> dict[str, str]:
    """Return a config. Its keys become names of environment variables. empty: see `Reader.string_map`."""
    config = reader.string_map(key, empty=empty)
    for name in config:
        if not _CONFIG_KEY.fullmatch(name):
            message = (
                f"{shorten(name)} is not a valid variable name: use letters, "
                "digits and '_', and do not start with a digit"
            )
            reader.child(key).problem(name, message)
    return config


def _written_values(reader: Reader) -> tuple[str, ...]:
    """Read the values of a `for_each`, each as a text or a template."""
    text = reader.texts("values")
    if not isinstance(text, str):
        if any(map(is_null, reader.nodes("values"))):
            reader.problem("values", "a value is null or empty; remove it, or quote it if it is meant as a string")
        return text
    if "{{" in text:
        return (text,)
    values = reader.converted("values", lambda: listed(text)) or []
    texts = tuple(value for value in values if isinstance(value, str) and "{{" not in value)
    # A job stores only texts. Numbers and maps are stored as a template that gives the JSON.
    return texts if len(texts) == len(values) else (f"{{{{ {go_quote(text)} }}}}",)


def _for_each(task: Reader) -> ForEachSpec | None:
    """Read the values for each of which the task has an instance. One text can have several."""
    if not task.has("for_each"):
        return None
    reader = task.child("for_each")
    values = _written_values(reader)
    if not reader.has("values"):
        reader.missing("values", "a list, or a template that renders to a list, is required")
    if len(values) > ITEMS_MAX:
        reader.problem("values", f"found {len(values)} values, but a task can have at most {ITEMS_MAX}")
    for_each = ForEachSpec(values=values, at_once=reader.integer("at_once", None, minimum=1))
    reader.close()
    return for_each


def _exit_codes(reader: Reader, key: str) -> tuple[int, ...]:
    codes = []
    for node in reader.nodes(key):
        code = Reader.integer_of(node, 1, 255)
        if code is None:
            reader.problem(key, "exit codes must be integers from 1 to 255")
        else:
            codes.append(code)
    return tuple(codes)


def _alert(instance: Reader) -> AlertSpec:
    reader = instance.child("alert")
    default_team = reader.string("team", "")
    alerts = []
    for item in reader.children("sla_miss"):
        threshold_s = item.duration("duration_threshold", None)
        auto = item.boolean("auto_threshold", False)
        if item.has("duration_threshold") is auto:
            item.problem("", "either `duration_threshold` or `auto_threshold: true` is required")
        severity = item.string("severity", "")
        team = item.string("team", default_team)
        alerts.append(SlaMissAlert(duration_threshold_s=threshold_s, auto_threshold=auto, severity=severity, team=team))
        item.close()
    for key in ("retry", "success", "failure", "disable_anomaly_detection"):
        reader.find(key)
    reader.close()
    return AlertSpec(sla_miss=tuple(alerts))


def task_window(task: Reader, version: int) -> WindowSpec | None:
    """Read the window of a task.

    In version 3 there always is one, as in Optimus. Without any size it begins and ends at the scheduled time. For
    jobs that prime 0.1.0 has stored without a window see `intervals.interval_of`.
    """
    window_spec = read_window(task, version)
    if version < VERSIONS[-1] or (window_spec is not None and replace(window_spec, location="") != WindowSpec()):
        return window_spec
    return replace(window_spec or WindowSpec(), truncate_to=window.NO_TRUNCATION)


def read_window(task: Reader, version: int) -> WindowSpec | None:
    """Read the `window` of a task or a preset by the rules of a version. Return None if it is absent or empty."""
    reader = task.child("window")
    size, offset, shift_by = (
        window.normalised_span(version or VERSIONS[-1], reader.string(key, ""))
        for key in ("size", "offset", "shift_by")
    )
    window_spec = WindowSpec(
        size=size,
        offset=offset,
        shift_by=shift_by,
        truncate_to=reader.string("truncate_to", ""),
        location=read_location(reader, "location", ""),
        preset=reader.string("preset", ""),
    )
    reader.close()
    if window_spec == WindowSpec():
        return None
    _check_window(reader, window_spec, version)
    return window_spec


def _check_window(reader: Reader, spec: WindowSpec, version: int) -> None:
    """Add the problems of a window to its reader. version 0 = unknown."""
    if spec.preset and spec != WindowSpec(preset=spec.preset, location=spec.location):
        reader.problem("preset", "a preset cannot be combined with `size`, `shift_by` or `truncate_to`")
    if spec.preset or not version:
        return
    try:
        spec.parsed(version)
    except ValueError as error:
        message = str(error)
        named = re.match("window ([a-z_]+) ", message)
        key = named[1] if named and reader.has(named[1]) else ""
        reader.problem(key, message)


def read_location(reader: Reader, key: str, default: str) -> str:
    """Return the name of a time zone, or "" if there is no such zone."""
    name = reader.string(key, default)
    return name if reader.converted(key, lambda: cron.load_location(name)) else ""


def read_tables(reader: Reader, key: str) -> tuple[str, ...] | UnsetType:
    """Read a list of tables. Without any the result is UNSET, so that the job keeps its hash."""
    texts = reader.strings(key)
    if len(texts) > SOURCES_MAX:
        reader.problem(key, f"expected at most {SOURCES_MAX} tables, got {len(texts)}")
        return UNSET
    return texts if texts and reader.check_items(key, _check_table) else UNSET


def _check_table(text: str) -> None:
    if not text.strip():
        raise ValueError("expected a table name, such as raw.orders or s3://drop/orders")
