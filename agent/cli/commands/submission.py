"""Options and requests of the commands that submit runs, pipelines and replays."""

from __future__ import annotations

import base64
import re
import uuid
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from agent.cli.commands.days import local_zones, zones_of_job
from agent.cli.common import USAGE, F, fail, show_applied
from agent.cli.option_types import TIME, RelativeDay, Time, Zones, resolved
from agent.cli.terminal import formatting
from agent.client.errors import Unreachable
from agent.util import dates

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle
    from agent.jobspec.jobspec import JobSpec
    from agent.jobspec.render.config_names import ConfigNames
    from agent.jobspec.timing.window import Interval

Accepted = TypeVar(
    "Accepted",
    bound="api.AcceptedAnswer | api.AcceptedPipelineAnswer | api.AcceptedReplayAnswer | api.StartedRepairAnswer",
)
KEY_CHARACTERS_MAX: Final = 256
PAIR: Final = re.compile(r",(?=\s*[A-Za-z_][A-Za-z0-9_.\-]*=)")  # a comma before the next NAME=

param_option = click.option(
    "--param", multiple=True, help="Value of a job parameter. Can be repeated.", metavar="NAME=VALUE"
)
config_option = click.option(
    "--config", multiple=True, help="Override a task config value. Can be repeated.", metavar="NAME=VALUE"
)


def data_options(command: F) -> F:
    """Add the options that replace the data interval and the assets of one run."""
    start = "Start of the data window: a time, or a date in its time zone. Needs --to."
    for option in (
        click.option("--asset", multiple=True, help="Replace an asset. Can be repeated.", metavar="PATH=FILE"),
        click.option("--to", "until", help="End of the data window, exclusive.", type=TIME),
        click.option("--from", "since", help=start, type=TIME),
    ):
        command = option(command)
    return command


def interval_of(since: Time | None, until: Time | None, zones: Zones) -> Interval | None:
    """Return the interval that --from and --to give, None without them. Exits with code 2 if they are no interval.

    Times without an offset are on the clock of the job's window.
    """
    from agent.jobspec.timing.window import Interval

    if since is None and until is None:
        return None
    if since is None or until is None:
        fail("--from and --to are only valid together", USAGE)
    found = Interval(dates.beginning(resolved(since, zones)), dates.beginning(resolved(until, zones)))
    if (found.start.tzinfo is None) == (found.end.tzinfo is None) and found.start >= found.end:
        fail(f"expected --from before --to, got {found.start} and {found.end}", USAGE)
    return found


def assets_of(options: tuple[str, ...]) -> dict[str, bytes]:
    """Read the files of options of one PATH=FILE each."""
    assets = {}
    for option in options:
        name, equals, file = option.partition("=")
        if not equals or not name or not file:
            fail(f"--asset {option!r}: expected PATH=FILE, such as query.sql=other.sql", USAGE)
        if name in assets:
            fail(f"--asset {name} was passed more than once", USAGE)
        try:
            assets[name] = Path(file).read_bytes()
        except OSError as error:
            fail(f"--asset {option!r}: {error.strerror or error}", USAGE)
    return assets


def data_of(since: Time | None, until: Time | None, assets: tuple[str, ...], zones: Zones) -> dict[str, Any]:
    """Return what the `data_options` add to the body of a request for a run."""
    body: dict[str, Any] = {}
    interval = interval_of(since, until, zones)
    if interval is not None:
        body["window"] = {"start": interval.start.isoformat(), "end": interval.end.isoformat()}
        _note_bounds(interval, zones)
    if assets:
        body["assets"] = {path: base64.b64encode(data).decode() for path, data in assets_of(assets).items()}
    return body


def _note_bounds(interval: Interval, zones: Zones) -> None:
    """Print a window's bounds in its time zone, and warn if they cut through a day."""
    from zoneinfo import ZoneInfo

    bounds = [interval.start, interval.end]
    zone = min(zones(), default="UTC") if any(at.tzinfo for at in bounds) else ""
    with suppress(OverflowError):  # the agent rejects such a window
        start, end = bounds = [at.astimezone(ZoneInfo(zone)) if at.tzinfo else at for at in bounds]
        formatting.note(f"window: {start:%F %T} up to {end:%F %T} {zone}".rstrip())
        if cut := sorted({f"{at:%F}" for at in bounds if at.time() != time()}):
            formatting.note(
                f"warning: the window covers only part of {' and '.join(cut)}; if the task replaces whole days, "
                "the other rows are lost, so pass --from and --to as dates"
            )


def selection_of(options: tuple[str, ...], *, full_refresh: bool, is_alone: bool) -> dict[str, object]:
    """Return what --select and --full-refresh add to the body of a request. is_alone: it is for one applied job."""
    if (options or full_refresh) and not is_alone:
        option = "--select" if options else "--full-refresh"
        fail(f"{option} requires a single applied job; omit --file, --upstream and --downstream", USAGE)
    if not all(map(str.split, options)):
        fail("--select: expected the name of a model, got nothing", USAGE)
    body = {"select": [word for option in options for word in option.split()], "full_refresh": full_refresh}
    return {key: value for key, value in body.items() if value}  # other routes do not accept these keys


def submit_once[
    Accepted: "api.AcceptedAnswer | api.AcceptedPipelineAnswer | api.AcceptedReplayAnswer | api.StartedRepairAnswer"
](send: Callable[[str], Accepted], request_id: str | None, kind: str = "run") -> Accepted:
    """Submit a run, pipeline or replay, and print its warnings and notes. A repeated request returns the same one (P2).

    send: posts the request with an idempotency key. kind: what is submitted, for the note that it exists already.
    """
    key = _request_key(request_id)
    try:
        response = send(key)
    except Unreachable as error:
        if request_id is None:
            raise Unreachable(f"{error}. To retry without running it twice, add --request-id {key}") from error
        raise
    show_applied(response)
    if response["duplicate"]:
        formatting.note(f"note: this request was already submitted; this is the existing {kind}")
    return response


def _request_key(request_id: str | None) -> str:
    """Return the Idempotency-Key of a request. Repeating the request with it never makes a second run (P2)."""
    if request_id is None:
        return str(uuid.uuid4())
    if not 1 <= len(request_id) <= KEY_CHARACTERS_MAX or not all(" " <= character <= "~" for character in request_id):
        fail(f"--request-id {request_id!r}: expected 1 to {KEY_CHARACTERS_MAX} printable ASCII characters", USAGE)
    return request_id


def applied_names(job: api.JobDetailView) -> ConfigNames:
    """Return the names by which a run can override the config of an applied job."""
    from agent.jobspec.render.config_names import ConfigNames, reads_more

    more = any(reads_more(task["name"]) for task in job["spec"].get("steps") or [job["spec"]["task"]])
    return ConfigNames(frozenset(job["config_names"]), frozenset(job["variables"]), more)


def config_of(options: tuple[str, ...], flag: str, names: ConfigNames) -> dict[str, str]:
    """Parse options of one NAME=VALUE each. Exits with code 2 for a name that the task does not know.

    Programs of plugins may read names that prime cannot see, such as bq2bq's EXECUTION_PROJECT. They are passed with a
    note, unless they look misspelt.

    An option may also have several pairs with commas between them, if all their names are in the job's config. Any
    other comma belongs to the value.
    """
    config = {}
    for option in options:
        pairs = [pair.partition("=") for pair in PAIR.split(option)]
        if not all(name.strip() in names.config for name, _equals, _value in pairs):
            pairs = [option.partition("=")]
        for name, equals, value in pairs:
            if not equals or not name.strip():
                fail(f"{flag} {option!r}: expected NAME=VALUE", USAGE)
            if names.variables is not None and name.strip() not in names.config | names.variables:
                _check_new_name(name.strip(), f"{flag} {option!r}", names, alone=PAIR.search(option) is None)
            config[name.strip()] = value
    return config


def _check_new_name(name: str, option: str, names: ConfigNames, *, alone: bool) -> None:
    """Exit if a name is not one that the task's program may read. Otherwise print a note.

    alone: whether the option has no comma that could begin another pair.
    """
    from agent.jobspec.render.config_names import COMPUTED
    from agent.jobspec.yaml_document import closest, nearest

    known = names.config | (names.variables or frozenset())
    if name in COMPUTED:
        fail(f"{option}: {name} is computed for each run; its value cannot be set", USAGE)
    if not names.more or closest(name, sorted(known)) is not None:
        fail(f"{option}: the task's config has no key {name!r}{nearest(name, known)}", USAGE)
    if not alone:
        fail(f"{option}: the task's config has no key {name!r}; pass each pair as a separate option", USAGE)
    formatting.note(f"note: {option}: {name} is not in the task's config, but is still passed to the task")


def param_texts(texts: tuple[str, ...]) -> dict[str, list[str]]:
    """Parse texts of one NAME=VALUE each, and return the values of each name. A value may contain commas."""
    found: dict[str, list[str]] = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name.strip():
            fail(f"--param {text!r}: expected NAME=VALUE", USAGE)
        found.setdefault(name.strip(), []).append(value)
    return found


def params_of(texts: tuple[str, ...]) -> dict[str, str]:
    """Do as `param_texts`, for params that take one value."""
    return {name: _only_value(name, values) for name, values in param_texts(texts).items()}


def _only_value(name: str, values: list[str]) -> str:
    if len(values) > 1:
        fail(f"--param {name} was passed more than once", USAGE)
    return values[0]


def typed_params(texts: tuple[str, ...], declared: Mapping[str, Mapping[str, Any]], zones: Zones) -> dict[str, Any]:
    """Do as `params_of`, with booleans and dates in the spelling that every release reads. A list can be repeated.

    declared: the job's params. Invalid values stay as they are, and are reported with the job's other problems.
    """
    found: dict[str, Any] = {}
    for name, values in param_texts(texts).items():
        param = declared.get(name, {})
        texts_of_param = _separated(param, values)
        spelled = [_spelled(param.get("type", ""), text, zones) for text in texts_of_param]
        found[name] = spelled if param.get("multiple") and len(spelled) > 1 else _only_value(name, spelled)
    return found


def _separated(param: Mapping[str, Any], values: list[str]) -> list[str]:
    """Split a list of days at its commas, so that each day can be a word such as `yesterday`."""
    has_days = param.get("multiple") and param.get("type") in ("date", "datetime")
    if not has_days or values[0].lstrip().startswith("["):
        return values
    return [one.strip() for text in values for one in text.split(",")]


def _spelled(kind: str, text: str, zones: Zones) -> str:
    from agent.jobspec.files.params import normalised
    from agent.jobspec.jobspec import ParamType

    if kind in (ParamType.DATE, ParamType.DATETIME) and dates.days_ago(text) is not None:
        return resolved(RelativeDay(text.lower()), zones).isoformat()
    if kind in (ParamType.DATE, ParamType.BOOLEAN):
        with suppress(ValueError):
            return normalised(ParamType(kind), text)
    return text


def pipeline_params(client: api.Client, project: str, job: str, texts: tuple[str, ...]) -> dict[str, Any]:
    """Return `applied_params` for a pipeline, in which JOB:NAME=VALUE has the type that this job declares."""
    by_scope: dict[str, list[str]] = {}
    for text in texts:
        scope = text.partition("=")[0].rpartition(":")[0]
        by_scope.setdefault(scope, []).append(text.removeprefix(f"{scope}:") if scope else text)
    found: dict[str, Any] = {}
    for scope, own in by_scope.items():
        its_project, _slash, its_name = scope.rpartition("/")
        params = applied_params(client, its_project or project, its_name or job, tuple(own))
        found |= {f"{scope}:{name}" if scope else name: value for name, value in params.items()}
    return found


def applied_params(client: api.Client, project: str, job: str, texts: tuple[str, ...]) -> dict[str, Any]:
    """Return `typed_params` for an applied job."""
    if not param_texts(texts):
        return {}
    declared = client.get(("projects", project, "jobs", job))["spec"].get("params", {})
    return typed_params(texts, declared, zones_of_job(client, project, job))


def local_params(texts: tuple[str, ...], job: JobSpec | None, timing: Callable[[], Bundle]) -> dict[str, Any]:
    """Return `typed_params` for a job that is not applied. timing: returns its bundle."""
    params = job.params if job is not None else {}
    declared = {name: {"type": param.type, "multiple": param.multiple} for name, param in params.items()}
    return typed_params(texts, declared, lambda: local_zones(timing()))
