"""The request of an http dependency: rendered as a config is, judged before a run is accepted."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.errors import Problem, SpecError
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.render import http_dependency, notifications
from agent.jobspec.render.http_dependency import http_problems, http_request
from agent.jobspec.render.template_context import fixed_context
from agent.jobspec.template import Budget
from agent.jobspec.template_lookups import Masked

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
JOB = """
version: 3
name: rates
owner: o
task: {name: shell, config: {SCRIPT: "true"}, window: {size: 1d}}
params: {day: {type: string}}
dependencies:
  - job: other
  - http:
      name: ready
      url: "{{ .GLOBAL__base }}/{{ .START_DATE }}"
      headers: {Authorization: "Bearer {{ .secret.TOKEN }}"}
      params: {at: "{{ .SCHEDULE_TIME }}", day: x}
"""


def bundle(text: str = JOB, **fields: object) -> Bundle:
    job = parse_job(text, "job.yaml").job
    assert job is not None
    made = Bundle(job=job, project="p", namespace="n", plugins=dict(BUILTIN), variables={"base": "http://rates"})
    return replace(made, **fields)  # type: ignore[arg-type]


def request(made: Bundle, **secrets: str) -> tuple[str, dict[str, str], dict[str, str]]:
    found = http_request(made, "ready", scheduled_at=AT, started_at=AT, secrets=secrets)
    return found.url, found.headers, found.params


def judged(made: Bundle, *secrets: str) -> tuple[list[str], list[str]]:
    problems, missing = http_problems(made, AT, Masked(frozenset(secrets)), Budget())

    def keys(found: tuple[Problem, ...]) -> list[str]:
        return [one.key for one in found]

    return keys(problems), keys(missing)


def test_the_request_is_rendered_with_variables_times_and_secrets() -> None:
    assert request(bundle(), TOKEN="t0p") == (
        "http://rates/2026-03-01",
        {"Authorization": "Bearer t0p"},
        {"at": "2026-03-02T02:00:00Z", "day": "x"},
    )


def test_a_request_is_never_shown() -> None:
    found = http_request(bundle(), "ready", scheduled_at=AT, started_at=AT, secrets={"TOKEN": "t0p"})
    assert "t0p" not in repr(found)


def test_what_cannot_be_rendered_is_told_with_its_key() -> None:
    broken = bundle(JOB.replace(".START_DATE", ".START_DAY"))
    with pytest.raises(SpecError) as found:
        request(broken, TOKEN="t")
    assert [one.key for one in found.value.problems] == ["dependencies[1].http.url"]
    assert judged(broken, "TOKEN") == (["dependencies[1].http.url"], [])


def test_a_jobs_variables_are_gathered_once_for_all_its_texts_p12(monkeypatch: pytest.MonkeyPatch) -> None:
    """There may be tens of thousands of both."""
    gathered: list[Bundle] = []

    def counted(made: Bundle, secrets: Mapping[str, str]) -> dict[str, object]:
        gathered.append(made)
        return fixed_context(made, secrets)

    monkeypatch.setattr(http_dependency, "fixed_context", counted)
    monkeypatch.setattr(notifications, "fixed_context", counted)
    many = "".join(f"  - http: {{name: h{n}, url: '{{{{ .GLOBAL__base }}}}'}}\n" for n in range(9))
    headers = ", ".join(f"H{n}: '{{{{ .GLOBAL__base }}}}'" for n in range(9))
    told = f"behavior: {{webhook: [{{on: failure, endpoints: [{{url: 'http://h', headers: {{{headers}}}}}]}}]}}\n"
    assert judged(bundle(JOB + many + told), "TOKEN") == ([], [])
    assert notifications.unresolved(bundle(JOB + many + told), {}, "job.yaml") == []
    assert len(gathered) == 2


def test_a_secret_that_is_not_there_is_told_apart() -> None:
    assert judged(bundle(), "TOKEN") == ([], [])
    assert judged(bundle()) == ([], ["dependencies[1].http.headers.Authorization"])


def test_what_needs_a_parameter_is_judged_once_it_has_a_value() -> None:
    reads = bundle(JOB.replace("day: x", "day: '{{ .params.day }}{{ .nothing }}'"))
    assert judged(reads, "TOKEN") == ([], [])
    assert judged(replace(reads, params={"day": "x"}), "TOKEN") == (["dependencies[1].http.params.day"], [])
    other = bundle(JOB.replace("day: x", "day: '{{ .params }}'"))
    assert judged(other, "TOKEN") == ([], [])


def test_a_window_that_cannot_be_computed_is_the_tasks_problem() -> None:
    begin = datetime(1, 1, 1, tzinfo=UTC)
    assert http_problems(bundle(), begin, Masked(frozenset({"TOKEN"})), Budget()) == ((), ())
    with pytest.raises(SpecError, match=r"task\.window"):
        http_request(bundle(), "ready", scheduled_at=begin, started_at=begin, secrets={"TOKEN": "t"})


def test_a_trial_of_the_job_finds_what_is_wrong_with_its_requests() -> None:
    broken = bundle(JOB.replace(".START_DATE", ".START_DAY"))
    trial = try_bundle(broken, at=AT, secrets=Masked(frozenset()), assets={}, executor=None)
    assert [one.key for one in trial.problems] == ["dependencies[1].http.url"]
    assert [one.key for one in trial.missing] == ["dependencies[1].http.headers.Authorization"]


@pytest.mark.parametrize(
    ("dependencies", "key", "words"),
    [
        ("[{job: other}, {job: other, type: inter}]", "dependencies[1].job", "other is already a dependency"),
        (
            "[{http: {name: a, url: 'http://x'}}, {http: {name: a, url: 'http://y'}}]",
            "dependencies[1].http.name",
            "http a is already a dependency",
        ),
        ("[{job: rates}]", "dependencies[0].job", "rates -> rates"),
    ],
)
def test_dependencies_that_make_no_sense_are_told(dependencies: str, key: str, words: str) -> None:
    job = parse_job(JOB[: JOB.index("dependencies:")] + f"dependencies: {dependencies}\n", "job.yaml").job
    assert job is not None
    (found,) = [one for one in check_job(job, {}, "job.yaml") if one.key.startswith("dependencies")]
    assert found.key == key
    assert words in found.message


def test_p12_requests_that_are_too_much_work_together_are_told_once() -> None:
    loop = "{http: {name: %s, url: 'http://x/{{range 99999}}{{end}}'}}"
    made = bundle(JOB[: JOB.index("dependencies:")] + f"dependencies: [{loop % 'a'}, {loop % 'b'}]\n")
    (found,), _missing = http_problems(made, AT, Masked(frozenset()), Budget(99))
    assert (found.key, "more than 99 steps" in found.message) == ("dependencies[0].http.url", True)
