"""The request of an http dependency, rendered: url, headers and params are templates like the task's config."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Problem, SpecError
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import HttpDependencySpec
from agent.jobspec.render.compile import STEPS_MAX, missing_secret, spec_file
from agent.jobspec.render.template_context import fixed_context, partition_context, reads_params, system_variables
from agent.jobspec.template import Budget, TemplateError, render
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import Masked, Secrets


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A GET request. It may contain secrets and must not be stored or shown."""

    url: str = field(repr=False)
    headers: dict[str, str] = field(repr=False)
    params: dict[str, str] = field(repr=False)


def http_request(
    bundle: Bundle, name: str, *, scheduled_at: datetime, started_at: datetime, secrets: Mapping[str, str]
) -> HttpRequest:
    """Return the request of the http dependency with this name. Raises SpecError.

    Args:
        scheduled_at, started_at: those of the run, aware.
        secrets: by name, or `Masked`.
    """
    number, http = next((number, http) for number, http in _https(bundle) if http.name == name)
    context = _context(bundle, scheduled_at, started_at, secrets)
    made, problems = _rendered(bundle, number, http, context, Budget(STEPS_MAX))
    if problems:
        raise SpecError(problems)
    return made


def http_problems(
    bundle: Bundle, at: datetime, secrets: Mapping[str, str], budget: Budget
) -> tuple[tuple[Problem, ...], tuple[Problem, ...]]:
    """Return the problems of a job's http dependencies, and the places that read a secret that does not exist.

    Requests that read a parameter without a value are not checked.

    Args:
        secrets: as `Masked`.
        budget: that of the whole dry run.
    """
    if not any(_https(bundle)):
        return (), ()
    problems: list[Problem] = []
    missing: list[Problem] = []
    open_params = bundle.open_params
    known = Secrets(secrets)
    try:
        context = _context(bundle, at, at, known)  # once for all requests, as it may be large
    except SpecError:
        return (), ()  # the dry run of the task reports the window
    context |= partition_context(bundle.job, Masked())  # a key's missing secret fails only its own run
    for number, http in _https(bundle):
        if budget.used_up:  # the problem is already reported
            break
        texts = _texts(number, http)
        reads = [(key, path) for key, text in texts.items() for path in paths_read(text)]
        absent = {key: path[1] for key, path in reads if path[0] == "secret" and path[1:] and path[1] not in secrets}
        for key, name in absent.items():
            place = Problem(spec_file(bundle.job), 1, 1, key, "")
            missing.append(missing_secret(place, name, bundle.namespace))
        if reads_params((path for _key, path in reads), open_params):
            continue
        known.assumed.update(absent.values())
        problems += _rendered(bundle, number, http, context, budget)[1]
    return tuple(problems), tuple(missing)


def _https(bundle: Bundle) -> Iterator[tuple[int, HttpDependencySpec]]:
    return (
        (number, dependency.http)
        for number, dependency in enumerate(bundle.job.dependencies)
        if dependency.http is not None
    )


def _context(
    bundle: Bundle, scheduled_at: datetime, started_at: datetime, secrets: Mapping[str, str]
) -> dict[str, object]:
    at = scheduled_at.astimezone(UTC)
    try:
        interval = interval_of(bundle, at)
    except ValueError as error:
        raise SpecError([Problem(spec_file(bundle.job), 1, 1, "task.window", str(error))]) from error
    system = system_variables(bundle.job.version, interval, scheduled_at=at, started_at=started_at.astimezone(UTC))
    return {**fixed_context(bundle, secrets), **system, "inst": system}


def _texts(number: int, http: HttpDependencySpec) -> dict[str, str]:
    """Return the texts of a request by their keys in the spec."""
    path = f"dependencies[{number}].http"
    return {
        f"{path}.url": http.url,
        **{f"{path}.headers.{key}": text for key, text in http.headers.items()},
        **{f"{path}.params.{key}": text for key, text in http.params.items()},
    }


def _rendered(
    bundle: Bundle, number: int, http: HttpDependencySpec, context: Mapping[str, object], budget: Budget
) -> tuple[HttpRequest, list[Problem]]:
    made: dict[str, str] = {}
    problems: list[Problem] = []
    for key, text in _texts(number, http).items():
        try:
            made[key] = render(text, context, {}, name=key, budget=budget)
        except TemplateError as error:
            problems.append(Problem(spec_file(bundle.job), 1, 1, key, str(error)))
    path = f"dependencies[{number}].http"
    headers = {key: made.get(f"{path}.headers.{key}", "") for key in http.headers}
    params = {key: made.get(f"{path}.params.{key}", "") for key in http.params}
    return HttpRequest(made.get(f"{path}.url", ""), headers, params), problems
