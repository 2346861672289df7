"""An unquoted `NULL` in a mapping of strings never silently becomes an empty string."""

from __future__ import annotations

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.project import parse_project
from agent.jobspec.yaml_document import NULL_WORDS

HEAD = "version: 3\nname: load\nowner: me\n"
WORDS = sorted(NULL_WORDS)


def severities(keys: str, word: str) -> list[Severity]:
    return [problem.severity for problem in parse_job(HEAD + keys.replace("WORD", word), "job.yaml").problems]


@pytest.mark.parametrize("word", WORDS)
@pytest.mark.parametrize(
    "keys",
    [
        "task: {name: loader}\nenv: {A: WORD}",
        "task: {name: shell, config: {A: WORD}}",
        "steps: {load: {task: container, config: {A: WORD}}}",
        "task: {name: loader}\nhooks: [{name: shell, config: {A: WORD}}]",
        "task: {name: loader}\nmetadata: {scheduler: {constraints: {a: WORD}}}",
    ],
)
def test_primes_own_keys_reject_it(keys: str, word: str) -> None:
    assert severities(keys, word) == [Severity.ERROR]
    assert severities(keys, f"'{word}'") == []


@pytest.mark.parametrize("word", WORDS)
def test_optimus_input_stays_empty_with_a_warning(word: str) -> None:
    keys = "task: {name: loader, config: {A: WORD}}\nlabels: {a: WORD}"
    job = parse_job(HEAD + keys.replace("WORD", word), "job.yaml").job
    assert (job.task.config, job.labels) == ({"A": ""}, {"a": ""})
    assert severities(keys, word) == [Severity.WARNING] * 2


@pytest.mark.parametrize(("word", "severity"), [("null", Severity.WARNING), ("NULL", Severity.ERROR)])
def test_a_shipped_plugin_accepts_only_the_null_that_tools_write(word: str, severity: Severity) -> None:
    assert severities("task: {name: python, config: {A: WORD}}", word) == [severity]


@pytest.mark.parametrize("env", ["{A: }", '{A: ""}', '{"A": null}'])
def test_an_empty_value_and_jsons_null_are_unambiguous(env: str) -> None:
    parsed = parse_job(f"{HEAD}task: {{name: shell}}\nenv: {env}", "job.yaml")
    assert (parsed.job.env, parsed.problems) == ({"A": ""}, ())


@pytest.mark.parametrize(("file", "severity"), [("optimus.yaml", Severity.WARNING), ("prime.yaml", Severity.ERROR)])
def test_only_optimus_yaml_accepts_it_as_a_variable(file: str, severity: Severity) -> None:
    _project, problems = parse_project("project: {name: shop, variables: {NULL_AS: NULL}}", file)
    assert [(problem.key, problem.severity) for problem in problems] == [("project.variables.NULL_AS", severity)]
