"""The reader of `job.yaml`: from text to a `JobSpec` and all its problems.

`parse_job` reads a job with the `this.yaml` files above it. `agent.jobspec.jobspec` has the types,
`agent.jobspec.files.job_dump` writes a job as YAML, and `agent.jobspec.checks.job_checks` has the checks that need
plugins or presets.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Final

from msgspec import UNSET, UnsetType

from agent import __version__
from agent.jobspec.check_names import RETIRED, Check
from agent.jobspec.errors import Position, Problem, Severity
from agent.jobspec.file_entries import IMPLIED_PROJECT, normal_entry
from agent.jobspec.files import channels, params
from agent.jobspec.files.approval import check_approvals
from agent.jobspec.files.artifacts import read_artifacts
from agent.jobspec.files.conditions import check_conditions
from agent.jobspec.files.cron_entries import WrittenEntry, read_entries, with_entries
from agent.jobspec.files.declared_params import read_params
from agent.jobspec.files.default_start import with_start
from agent.jobspec.files.dependency_patterns import JobNames, Patterns, written_name
from agent.jobspec.files.edition_key import check_edition
from agent.jobspec.files.environment import freed_names, read_environment
from agent.jobspec.files.implied import check_overlap, with_implied_behavior
from agent.jobspec.files.inherit import inherit
from agent.jobspec.files.instance import INSTANCE_NAME, VERSIONS, read_hook, read_location, read_memory, read_tables
from agent.jobspec.files.job_dump import dump_job
from agent.jobspec.files.json_values import read_json
from agent.jobspec.files.keep import with_keep
from agent.jobspec.files.keywords import JOB_KEYWORDS, expand
from agent.jobspec.files.node_reader import CHARACTERS, Reader, Reading
from agent.jobspec.files.on_stale import check_on_stale, read_lookback
from agent.jobspec.files.one_per import check_one_per
from agent.jobspec.files.partitions import with_partitions
from agent.jobspec.files.retry import read_job_retry, with_explicit_zero
from agent.jobspec.files.schedule_dates import normalised_days, read_date, read_day, read_times
from agent.jobspec.files.state import with_state
from agent.jobspec.files.steps import read_work
from agent.jobspec.files.tickless import check_tickless
from agent.jobspec.files.trigger import with_trigger
from agent.jobspec.files.volumes import read_volumes
from agent.jobspec.files.window_zone import with_window_zone
from agent.jobspec.files.workdir import with_workdir
from agent.jobspec.jobspec import (
    COMMAND_EVERY_S,
    CONTINUOUS,
    DEPENDENCY_TIMEOUT_S,
    QUEUE_TIMEOUT_S,
    RUN_TIMEOUT_S,
    START_WITHIN_S_MIN,
    WAIT_S_MIN,
    BehaviorSpec,
    CommandDependencySpec,
    DependencySpec,
    DependencyType,
    EndpointSpec,
    HookType,
    HttpDependencySpec,
    JobSpec,
    KubernetesSpec,
    MetadataSpec,
    NeedsTicks,
    NotifySpec,
    OnAgentLost,
    OnFailure,
    OnStale,
    Overlap,
    ParamType,
    Pull,
    QuantitySpec,
    ResourceSpec,
    SchedulerSpec,
    ScheduleSpec,
    TaskSpec,
    TolerationSpec,
    TriggerRule,
    WebhookSpec,
    WhenDisabled,
    WindowSpec,
)
from agent.jobspec.limits import ENTRIES_MAX
from agent.jobspec.python_calls import is_dag
from agent.jobspec.state import why_not_repeated
from agent.jobspec.timing import cron, duration, time_lists
from agent.jobspec.timing.cron_sets import EXCEPT, EXCEPT_MAX, days_of
from agent.jobspec.yaml_document import NULL_WORDS, MappingNode, Problems, Scalar, compose, nearest, shorten
from agent.util import pod_templates
from prime._contract import BATCH_SIZE_MAX
from prime._habits import habits

__all__ = ["HookType", "JobSpec", "ParsedJob", "TriggerRule", "WindowSpec", "dump_job", "parse_job"]

_IN_NOTIFY: Final = "has no effect; events are sent to the channels in behavior.notify and behavior.webhook"
# Keys that Optimus knows or its older examples have, and that prime ignores.
_NOTES: Final = {
    "asset": "has no effect; assets are the files in the job's `assets` folder",
    "notify": "has no effect here; list only the channels, or move it to behavior.notify",
    "behavior.notify[].channel": "has no effect; rename this key to `channels`",
    "hooks[].type": "has no effect; the type comes from the plugin, or from the hook's `hooktype` key",
    **{
        f"{instance}.alert.{key}": text
        for instance in ("task", "hooks[]", "steps.NAME")
        for key, text in {
            "retry": _IN_NOTIFY,
            "success": _IN_NOTIFY,
            "failure": _IN_NOTIFY,
            "disable_anomaly_detection": "has no effect; prime detects no anomalies",
        }.items()
    },
}

_NO_MAPPING: Final = {
    "schedule": 'for a cron expression, write `cron: "30 2 * * *"`',
    "task": "for a shell command, write `run: COMMAND`",
    "steps": "steps run concurrently, so order them with `after`: `send: {run: make send, after: build}`",
}
_ONLY_IN_BEHAVIOR: Final = (
    *("catch_up", "depends_on_past", "disable_after", "keep_logs", "max_active_runs", "max_active_steps"),
    *("needs_ticks", "on_agent_lost", "overlap", "queue_timeout", "retry", "start_within", "starts_disabled"),
    *("one_per", "wait_for_window", "webhook", "workspace"),
)
# Keys that users put at the wrong level, where Optimus silently ignores them.
_MOVED: Final = {
    **JOB_KEYWORDS,
    **{key: f"behavior.{key}" for key in _ONLY_IN_BEHAVIOR},
    **{key: f"schedule.{key}" for key in ("end_date", "interval", "start_date")},
    **{key: f"task.{key}" for key in ("config", "executor")},
    **{key: f"metadata.{key}" for key in ("pull", "resource")},
    "catchup": "behavior.catch_up",
    "run": "the top level of the job",
}

_HABITS: Final = {
    **habits("task key", "job key"),
    "assets": "put each file in the `assets` folder beside the job.yaml",
}

JOB_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_\-.]{2,219}")
_JOB_EXPECTED = f"a name of 3 to 220 {CHARACTERS}"
_JOB_REFERENCE = re.compile(rf"([a-zA-Z0-9][a-zA-Z0-9_\-.]*/)?{JOB_NAME.pattern}")
_UPSTREAM = re.compile(rf"{_JOB_REFERENCE.pattern}|(?=.*\*)[a-zA-Z0-9_\-.*]{{1,220}}")
_UPSTREAM_EXPECTED = "a job name (3 to 220 characters), project/name, or a pattern within this project such as ingest.*"
_EVENT = re.compile(r"[A-Za-z][A-Za-z0-9_]*")
_URL = re.compile(r"(https?://|\{\{).*", re.DOTALL)
_CHANNEL = re.compile(r"[a-z][a-z0-9+.\-]*://.+", re.DOTALL)
_EVERY = re.compile(r"(?P<macro>@every\s+)(?P<period>[^;]*[^;\s])", re.IGNORECASE)
_RELEASE = re.compile(r"[0-9]{1,4}\.[0-9]{1,4}")
_CLOCK = re.compile(r"([01][0-9]|2[0-3]):[0-5][0-9]")
# The Kubernetes quantities that make sense here: no negative ones, no exponents.
_CPU = re.compile(r"[0-9]+(\.[0-9]+)?m?")


@dataclass(frozen=True, slots=True)
class ParsedJob:
    """The result of `parse_job`.

    Attributes:
        job: None exactly if there is an error among the problems.
        positions: the place of every value that was read, by its path (`hooks[1].name`). Later checks use it.
        draft: the job without its invalid values, so that the rest can be checked as well; None = the text is not a job
            at all.
        matches: the jobs that the patterns in its dependencies match.
        by_pattern: the pattern by which it depends on each job that it does not name.
    """

    job: JobSpec | None
    problems: tuple[Problem, ...]
    positions: Mapping[str, Position] = field(default_factory=dict)
    draft: JobSpec | None = None
    matches: tuple[str, ...] = ()
    by_pattern: Mapping[str, str] = field(default_factory=dict)


def parse_job(text: str, file: str, parents: Sequence[tuple[str, str]] = (), names: JobNames = tuple) -> ParsedJob:
    """Parse a job. Raises nothing: the result contains the problems.

    Args:
        text: the content of the `job.yaml`.
        file: the file name in problems.
        parents: (file, text) of the `this.yaml` files in the same folder and those above, nearest first.
        names: returns the jobs that a pattern in its dependencies can match.
    """
    problems = Problems()
    reading = Reading(problems, _NOTES, _NO_MAPPING)
    node = inherit(expand(compose(text, file, problems), problems), parents, problems)
    reader = Reader.of_document(node, file, reading)
    patterns = Patterns(names)
    job = read_job(reader, patterns)
    positions = patterns.placed(reading.positions)
    matches = tuple(sorted(patterns.matches))
    if not problems.refused:
        return ParsedJob(job, problems.listed(), positions, job, matches, patterns.added)
    draft = _without_wrong_window(job, problems.listed()) if isinstance(node, MappingNode) else None
    return ParsedJob(None, problems.listed(), positions, draft, matches, patterns.added)


def names_in(texts: Iterable[str]) -> set[str]:
    """Return the valid names in the texts of job files, whatever other errors these have."""
    return set(filter(JOB_NAME.fullmatch, map(written_name, texts)))


def _without_wrong_window(job: JobSpec, problems: Sequence[Problem]) -> JobSpec:
    """Remove a window that is invalid or whose rules are unknown: it gives no interval to try templates with."""
    error_keys = (problem.key for problem in problems if problem.severity is Severity.ERROR)
    if not any(key == "version" or key.startswith(("task.window", "window")) for key in error_keys):
        return job
    return replace(job, task=replace(job.task, window=None))


def read_job(reader: Reader, patterns: Patterns | None = None) -> JobSpec:
    """Read the keys of a job."""
    version = _version(reader)
    check_edition(reader)
    schedule, entries = _schedule(reader.child("schedule"))
    written = [(item, _dependency(item)) for item in reader.children("dependencies", "; write `- job: NAME`")]
    name = reader.required("name", _JOB_EXPECTED, pattern=JOB_NAME)
    dependencies = (patterns or Patterns()).resolve(name, written)
    if schedule.after and all(dependency.job != schedule.after for dependency in dependencies):
        kind = DependencyType.INTER if "/" in schedule.after else DependencyType.INTRA
        dependencies.append(DependencySpec(type=kind, job=schedule.after))
    owner = reader.required("owner", "the person or team that is responsible for the job")
    behavior = _behavior(reader.child("behavior"))
    freed = freed_names(reader)
    task, steps = read_work(reader, version, freed)
    job = JobSpec(
        version=version or VERSIONS[-1],
        name=name,
        owner=owner,
        description=reader.string("description", ""),
        schedule=schedule,
        behavior=behavior,
        task=task,
        steps=steps or UNSET,
        hooks=tuple(read_hook(hook, freed) for hook in reader.children("hooks")),
        labels=reader.string_map("labels", empty=NULL_WORDS),
        dependencies=tuple(dependencies),
        metadata=_metadata(reader.child("metadata")),
        params=read_params(reader, _timezone(schedule, task)),
        files=_files(reader) if reader.has("files") and not reader.is_blank("files") else UNSET,
        **read_environment(reader, freed),
        **read_artifacts(reader),
        volumes=read_volumes(reader) or UNSET,
        inputs=tuple(dict.fromkeys(reader.strings("inputs"))) or UNSET,
        api=reader.boolean("api", False) or UNSET,
        reads=read_tables(reader, "reads"),
        writes=read_tables(reader, "writes"),
        requires_prime=_required_release(reader) or UNSET,
        run_name=reader.string("run_name", "", expected='a template in quotes, such as "{{ .params.day }}"') or UNSET,
        allow=_allowed_checks(reader) or UNSET,
    )
    for key in ("asset", "notify"):
        reader.find(key)
    if not reader.has("steps") and reader.find("window") is not None:
        reader.problem("window", "has no effect here; move it to task.window", Severity.WARNING)
    job = with_trigger(_with_revision(with_state(job, reader), reader), reader)
    job = with_workdir(with_partitions(job, reader), reader)
    job = with_entries(with_explicit_zero(job, reader), entries, reader)
    job = with_start(with_implied_behavior(with_window_zone(job)), reader.child("schedule"))
    job = with_keep(job, reader)
    check_approvals(job, reader)
    check_conditions(job, reader)
    check_on_stale(job, reader)
    check_tickless(job, reader)
    check_overlap(job, reader)
    check_one_per(job, reader)
    if job.behavior.check_rows is False and is_dag(job):
        reader.child("behavior").problem("check_rows", "row counts are not checked for DAGs; remove this key")
    reader.close(_MOVED, _HABITS, JOB_KEYWORDS)
    return job


def _allowed_checks(reader: Reader) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(reader.strings("allow")))
    for name in names:
        if name not in list(Check) and name not in RETIRED:
            known = nearest(name, map(str, Check)) or f"; expected one of {', '.join(sorted(Check))}"
            reader.problem("allow", f"there is no check named {shorten(name)}{known}")
    return names


def _timezone(schedule: ScheduleSpec, task: TaskSpec) -> str:
    """Return the job's time zone: that of its schedule, or else that of its window."""
    of_window = task.window.location if task.window is not None else ""
    return of_window if of_window and schedule.location == "UTC" else schedule.location


def _with_revision(job: JobSpec, reader: Reader) -> JobSpec:
    revision = reader.integer("revision", 1, minimum=1)
    since = read_day(reader, "revision_since")
    if revision != 1 and not (job.schedule.interval or job.schedule.after):
        reader.problem("revision", "has no effect; only scheduled jobs can become stale", Severity.WARNING)
    elif revision != 1 and job.state:
        reader.problem("revision", f"has no effect, because {why_not_repeated(job.name)}", Severity.WARNING)
    return replace(job, revision=UNSET if revision == 1 else revision, revision_since=since or UNSET)


def _required_release(reader: Reader) -> str:
    release = reader.string("requires_prime", "", pattern=_RELEASE, expected='a release such as "0.23"')
    if release and [*map(int, release.split("."))] > [*map(int, __version__.split(".")[:2])]:
        reader.problem("requires_prime", f"the job requires prime {release}, but this is {__version__}; upgrade prime")
    return release


def _files(reader: Reader) -> tuple[str, ...]:
    texts = reader.strings("files")
    if IMPLIED_PROJECT in texts:  # it contains the modules that a function's job has as well
        return (IMPLIED_PROJECT,)
    if len(texts) > ENTRIES_MAX:
        reader.problem("files", f"found {len(texts)} entries, but the limit is {ENTRIES_MAX}; list folders instead")
        return ()
    return tuple(dict.fromkeys(map(normal_entry, texts))) if reader.check_items("files", normal_entry) else ()


def _version(reader: Reader) -> int:
    if not reader.has("version"):
        reader.missing("version", "1, 2 or 3 selects how windows are calculated; use 3 for new jobs")
    return reader.integer("version", 0, minimum=VERSIONS[0], maximum=VERSIONS[-1])


# --- schedule ------------------------------------------------------------------------------------------------------


def _schedule(reader: Reader) -> tuple[ScheduleSpec, list[WrittenEntry]]:
    location = read_location(reader, "location", "UTC")
    start, end = (read_date(reader, key, location or "UTC") for key in ("start_date", "end_date"))
    entries = read_entries(reader)
    interval = _interval(reader, entries)
    times = read_times(reader, location or "UTC", start)
    if interval and times:
        reader.problem("times", "conflicts with `interval`; remove one of them")
    key, interval = ("times", times) if times else ("interval", interval)
    after = reader.string("after", "", pattern=_JOB_REFERENCE, expected="a job name or project/name")
    if after and interval:
        reader.problem(key, f"conflicts with `after`, which runs the job when {after} succeeds; remove one of them")
        interval = ""
    continuous = interval.lower() == CONTINUOUS
    if CONTINUOUS in interval.lower():
        if not continuous:
            reader.problem(key, f"{CONTINUOUS} cannot be combined with other intervals or `except`; remove them")
        interval = ""
    if start and end and end <= start:
        reader.problem("end_date", f"{end} must be after start_date ({start})")
    if interval and location:
        # Only the expression is checked here, so any date will do.
        begin = datetime.fromisoformat(start or "2000-01-01").replace(tzinfo=cron.load_location(location))
        try:
            cron.parse(interval, location=location, start=begin)
        except ValueError as error:
            if reader.check_items("interval", lambda text: cron.parse(text, location=location, start=begin)):
                reader.problem(key, str(error))  # no single item of a list is the cause
            interval = ""
    if after:
        _warn_of_timetable(reader, after)
    reader.close(_MOVED)
    schedule = ScheduleSpec(
        start_date=start,
        end_date=end,
        interval=interval,
        location=location or "UTC",
        after=after,
        continuous=continuous or UNSET,
    )
    return schedule, entries


def _interval(reader: Reader, entries: Sequence[WrittenEntry]) -> str:
    """Return one or several intervals and the days without ticks as one text (`cron_sets`)."""
    interval = "; ".join(entry.cron for entry in entries)
    if time_lists.WORD in interval:
        reader.problem("interval", f"{time_lists.WORD} is not a schedule macro; list the times in schedule.times")
        return ""
    intervals, separator, days_off = interval.partition(EXCEPT)
    interval = _EVERY.sub(_normalised_every, intervals) + separator + days_off
    written = reader.strings("except")
    if not (written and interval and reader.check_items("except", normalised_days)):
        return interval
    days = list(map(normalised_days, written))
    if not 0 < (number := len(days_of(" ".join(days)))) <= EXCEPT_MAX:
        reader.problem("except", f"expected 1 to {EXCEPT_MAX} days, got {number}")
        return interval
    return interval + EXCEPT + " ".join(days)


def _normalised_every(found: re.Match[str]) -> str:
    """Return `@every` with its duration in the stored form. An invalid one stays, for `cron.parse` to report."""
    try:
        return found["macro"] + duration.normalised(" ".join(found["period"].split()))
    except ValueError:
        return found[0]


def _warn_of_timetable(reader: Reader, after: str) -> None:
    """Warn about keys beside `after` that would leave out ticks. Those of a this.yaml are meant for other jobs."""
    for key in ("except", "end_date"):
        if reader.has(key) and not reader.is_blank(key) and reader.position(key).file == reader.position("after").file:
            message = f"has no effect with `after`: the job runs for each successful tick of {after}"
            reader.problem(key, message, Severity.WARNING)


# --- behaviour -------------------------------------------------------------------------------------------------------


def _behavior(reader: Reader) -> BehaviorSpec:
    catch_up = reader.boolean("catch_up", False)
    steps_max = reader.integer("max_active_steps", None, minimum=1)
    batch_size = reader.integer("batch_size", 1, minimum=1, maximum=BATCH_SIZE_MAX)
    behavior = BehaviorSpec(
        depends_on_past=reader.boolean("depends_on_past", False),
        catch_up=catch_up,
        retry=read_job_retry(reader),
        timeout_s=reader.duration("timeout", RUN_TIMEOUT_S),
        queue_timeout_s=reader.duration("queue_timeout", QUEUE_TIMEOUT_S),
        on_agent_lost=reader.choice("on_agent_lost", OnAgentLost, OnAgentLost.RERUN),
        max_active_runs=reader.integer("max_active_runs", None, minimum=1),
        overlap=reader.choice("overlap", Overlap, None),
        notify=tuple(_notify(item) for item in reader.children("notify")),
        webhook=tuple(_webhook(item) for item in reader.children("webhook")),
        keep_logs_s=reader.duration("keep_logs", None),
        start_within_s=_start_within(reader, catch_up=catch_up),
        disable_after=reader.integer("disable_after", None, minimum=1),
        expect_gaps=reader.boolean("expect_gaps", False) or UNSET,
        starts_disabled=reader.boolean("starts_disabled", False) or UNSET,
        needs_ticks=reader.choice("needs_ticks", NeedsTicks, None) or UNSET,
        workspace=reader.boolean("workspace", False) or UNSET,
        wait_for_window=reader.boolean("wait_for_window", False) or UNSET,
        max_active_steps=steps_max or UNSET,
        check_rows=UNSET if reader.boolean("check_rows", True) else False,
        on_stale=reader.choice("on_stale", OnStale, None) or UNSET,
        lookback=read_lookback(reader) or UNSET,
        compare_data=reader.boolean("compare_data", False) or UNSET,
        batch_size=batch_size if batch_size > 1 else UNSET,
        one_per=reader.string("one_per", "", expected="the name of a param") or UNSET,
    )
    if not reader.boolean("wait_for_window", True):
        message = "cannot be false, because a run always waits for the data of its window"
        reader.problem("wait_for_window", message, hint="remove the key; to report on older data, set `shift_by`")
    if behavior.needs_ticks is NeedsTicks.LATEST and behavior.depends_on_past:
        message = (
            "`latest` conflicts with `depends_on_past: true`, where each run needs the previous one; remove one of them"
        )
        reader.problem("needs_ticks", message)
    elif behavior.needs_ticks is NeedsTicks.LATEST and catch_up:
        message = (
            "`latest` conflicts with `catch_up: true`, which can run an older tick after a newer one; "
            "remove one of them"
        )
        reader.problem("needs_ticks", message)
    reader.close(_MOVED)
    return behavior


def _start_within(behavior: Reader, *, catch_up: bool) -> float | None:
    seconds = behavior.duration("start_within", None)
    if seconds is not None and seconds < START_WITHIN_S_MIN:
        behavior.problem("start_within", "expected at least 1m, because runs start slightly after their scheduled time")
    elif seconds is not None and catch_up:
        behavior.problem("start_within", "conflicts with `catch_up: true`, which runs late ticks; remove one of them")
    else:
        return seconds
    return None


def _notify(reader: Reader) -> NotifySpec:
    notify = NotifySpec(
        on=reader.required("on", "an event such as failure or sla_miss", pattern=_EVENT),
        config=reader.string_map("config", empty=NULL_WORDS),
        channels=reader.strings("channels"),
        severity=reader.string("severity", ""),
        team=reader.string("team", ""),
    )
    for channel in notify.channels:
        if not _CHANNEL.fullmatch(channel):
            reader.problem("channels", f"{shorten(channel)} is not a channel; {channels.EXPECTED}")
    reader.find("channel")
    config = reader.child("config")
    for key in ("duration", "after_tick"):
        if key in notify.config and config.duration(key, None) is not None:
            notify.config[key] = duration.normalised(notify.config[key])
    if "by" in notify.config:
        config.string("by", "", pattern=_CLOCK, expected='a time of day such as "07:00"')
    reader.close()
    return notify


def _webhook(reader: Reader) -> WebhookSpec:
    on = reader.required("on", "an event such as failure or job_success", pattern=_EVENT)
    endpoints = []
    for endpoint in reader.children("endpoints"):
        url = endpoint.required("url", "an http:// or https:// address", pattern=_URL)
        endpoints.append(
            EndpointSpec(url=url, headers=endpoint.string_map("headers", empty=NULL_WORDS), body=_body(endpoint))
        )
        endpoint.close()
    reader.close()
    return WebhookSpec(on=on, endpoints=tuple(endpoints))


# --- dependencies -------------------------------------------------------------------------------------------------


def _dependency(reader: Reader) -> DependencySpec:
    job = reader.string("job", "", pattern=_UPSTREAM, expected=_UPSTREAM_EXPECTED)
    http = _http(reader) if reader.has("http") else None
    command = _command(reader) if reader.has("command") else None
    outside = http is not None or command is not None
    if sum(reader.has(key) for key in ("job", "http", "command")) != 1:
        reader.problem("", "a dependency must set exactly one of `job`, `http` or `command`")
    implied = DependencyType.EXTRA if outside else DependencyType.INTER if "/" in job else DependencyType.INTRA
    kind = reader.choice("type", DependencyType, implied)
    if (kind is DependencyType.EXTRA) is not outside and reader.has("type"):
        text = "type `extra` is for `http` and `command`; for a `job`, use `intra` (same project) or `inter`"
        reader.problem("type", text)
    dependency = DependencySpec(
        type=kind,
        job=job,
        http=http,
        trigger_rule=reader.choice("trigger_rule", TriggerRule, TriggerRule.ALL_SUCCESS),
        on_failure=reader.choice("on_failure", OnFailure, OnFailure.WAIT),
        timeout_s=reader.duration("timeout", DEPENDENCY_TIMEOUT_S),
        disabled=reader.choice("disabled", WhenDisabled, None) or UNSET,
        command=command if command is not None and command.name else None,  # a draft has no instance without a name
    )
    if outside and reader.has("disabled"):
        reader.problem("disabled", "only applies to `job` dependencies; remove this key")
    if command and reader.has("trigger_rule"):
        reader.problem("trigger_rule", "does not apply to a `command`, which must exit with 0; remove this key")
    reader.close()
    return dependency


def _http(dependency: Reader) -> HttpDependencySpec:
    reader = dependency.child("http")
    http = HttpDependencySpec(
        name=reader.required("name", "a name for the HTTP dependency"),
        url=reader.required("url", "an http:// or https:// address", pattern=_URL),
        headers=reader.string_map("headers", empty=NULL_WORDS),
        params=reader.string_map("params", empty=NULL_WORDS),
    )
    reader.close()
    return http


def _command(dependency: Reader) -> CommandDependencySpec:
    reader = dependency.child("command")
    command = CommandDependencySpec(
        name=reader.required("name", f"a name of 1 to 100 {CHARACTERS}", pattern=INSTANCE_NAME),
        run=reader.required("run", "a shell command that exits with 0 when the job is ready to run"),
        every_s=reader.duration("every", COMMAND_EVERY_S),
    )
    if command.every_s < WAIT_S_MIN:
        reader.problem("every", f"expected at least {WAIT_S_MIN:g}s")
    reader.close()
    return command


# --- metadata --------------------------------------------------------------------------------------------------------


def _metadata(reader: Reader) -> MetadataSpec:
    resource = reader.child("resource")
    metadata = MetadataSpec(
        resource=ResourceSpec(request=_quantities(resource, "request"), limit=_quantities(resource, "limit")),
        scheduler=_scheduler(reader),
        kubernetes=_kubernetes(reader.child("kubernetes")),
        pull=reader.choice("pull", Pull, None) or UNSET,
    )
    resource.close()
    reader.close()
    return metadata


def _quantities(resource: Reader, key: str) -> QuantitySpec:
    reader = resource.child(key)
    quantities = QuantitySpec(
        cpu=reader.string("cpu", "", pattern=_CPU, expected="a number of cores such as 250m or 1.5"),
        memory=read_memory(reader, "memory"),
    )
    reader.close()
    return quantities


def _scheduler(metadata: Reader) -> SchedulerSpec:
    reader = metadata.child("scheduler")
    airflow = metadata.child("airflow")
    scheduler = SchedulerSpec(
        pool=_aliased(reader, airflow, "pool"),
        pool_slots=reader.integer("pool_slots", 1, minimum=1),
        priority_weight=reader.integer("priority_weight", 1, minimum=-(2**31)),
        queue=_aliased(reader, airflow, "queue"),
        constraints=reader.string_map("constraints"),
    )
    reader.close()
    airflow.close()
    return scheduler


def _aliased(reader: Reader, alias: Reader, key: str) -> str:
    value = reader.string(key, "")
    other = alias.string(key, "")
    if value and other and value != other:
        alias.problem(
            key, f"{shorten(other)} conflicts with {reader.path(key)}, which is {shorten(value)}; remove this key"
        )
    return value or other


def _kubernetes(reader: Reader) -> KubernetesSpec:
    kubernetes = KubernetesSpec(
        namespace=reader.string("namespace", ""),
        service_account=reader.string("service_account", ""),
        node_selector=reader.string_map("node_selector"),
        tolerations=tuple(_toleration(item) for item in reader.children("tolerations")),
        image_pull_secrets=reader.strings("image_pull_secrets"),
        run_as_user=reader.integer("run_as_user", None, minimum=0),
        resources=reader.string_map("resources"),
        pod_template=reader.string("pod_template", "", pattern=pod_templates.NAME, expected=pod_templates.NAME_EXPECTED)
        or UNSET,
        large_outputs=reader.boolean("large_outputs", False) or UNSET,
    )
    reader.close()
    return kubernetes


def _toleration(reader: Reader) -> TolerationSpec:
    operators = re.compile("Equal|Exists")
    effects = re.compile("NoSchedule|PreferNoSchedule|NoExecute")
    toleration = TolerationSpec(
        key=reader.string("key", ""),
        operator=reader.string("operator", "Equal", pattern=operators, expected="Equal or Exists"),
        value=reader.string("value", ""),
        effect=reader.string("effect", "", pattern=effects, expected="NoSchedule, PreferNoSchedule or NoExecute"),
        toleration_seconds=reader.integer("toleration_seconds", None),
    )
    reader.close()
    return toleration


def _body(endpoint: Reader) -> dict[str, Any] | list[Any] | UnsetType:
    """Return the `body` of a webhook's endpoint as a JSON value; UNSET if it is absent or invalid."""
    node = endpoint.find("body")
    if node is None:
        return UNSET
    if isinstance(node, Scalar):
        endpoint.problem("body", 'expected a mapping or a list, such as {text: "{{ .event.text }}"}, got a string')
        return UNSET
    body = endpoint.converted("body", lambda: params.read(ParamType.JSON, read_json(endpoint, "body", node)))
    return body if isinstance(body, dict | list) else UNSET
