"""The keys of a prime.yaml, and the edition of either project file."""

from __future__ import annotations

import pytest

from agent.jobspec.files.project import parse_project, project_positions
from agent.jobspec.project_files import asset_path, inline_path

HEAD = "project: shop\n"


def test_the_short_form_means_a_project_with_one_namespace() -> None:
    project, problems = parse_project(HEAD + "jobs: {export: {run: x}}", "prime.yaml")
    assert (project.name, list(project.inline_jobs), problems) == ("shop", ["export"], ())
    assert project == parse_project("project: {name: shop}", "prime.yaml")[0]
    assert project_positions(HEAD, "prime.yaml")["project"] == ("prime.yaml", 1, 10)


@pytest.mark.parametrize(
    ("namespaces", "expected"),
    [
        ("[]", [("main", "jobs", True)]),
        ("[{name: a}, {name: b, job: {path: jobs/b}}]", [("a", "jobs", True), ("b", "jobs/b", False)]),
        ("[{name: a}, {name: b, job: {path: ./jobs}}]", [("a", "", True), ("b", "./jobs", False)]),
        ("[{name: a, job: {path: src}}]", [("a", "src", True)]),
        ("[{name: a, job: {requirements: all.txt}}]", [("a", "jobs", True)]),
    ],
)
def test_the_first_namespace_has_the_inline_jobs_and_the_default_folder(namespaces: str, expected: list) -> None:
    project, _problems = parse_project(f"{HEAD}namespaces: {namespaces}", "prime.yaml")
    assert [(space.name, space.job_path, space.has_inline_jobs) for space in project.namespaces] == expected


@pytest.mark.parametrize("text", ["edition: 2027", ""])
def test_an_optimus_yaml_can_set_the_edition_and_has_no_default_namespace(text: str) -> None:
    project, problems = parse_project(f"project: {{name: shop}}\n{text}", "optimus.yaml")
    assert (project.has_edition, project.namespaces, problems) == (bool(text), (), ())


@pytest.mark.parametrize(
    ("file", "text", "key", "has_hint"),
    [
        ("prime.yaml", HEAD + "jobs: [export]", "jobs", True),
        ("prime.yaml", HEAD + "on: push", "on", True),
        ("prime.yaml", HEAD + "services: {}", "services", True),
        ("prime.yaml", HEAD + "job: {}", "job", False),
        ("prime.yaml", HEAD + "namespaces: [{name: a}, {name: b}]", "namespaces[1].job.path", False),
        ("prime.yaml", "project: my shop", "project", False),
        ("prime.yaml", "edition: 9999\nproject: shop", "edition", True),
        ("optimus.yaml", "project: {name: shop}\njobs: {}", "jobs", True),
        ("optimus.yaml", "edition: none\nproject: {name: shop}", "edition", True),
        ("optimus.yaml", "project: shop", "project", False),
    ],
)
def test_a_mistake_is_reported_at_its_key(file: str, text: str, key: str, *, has_hint: bool) -> None:
    project, problems = parse_project(text, file)
    assert (project, [(problem.key, bool(problem.hint)) for problem in problems]) == (None, [(key, has_hint)])


def test_the_assets_of_inline_jobs_have_distinct_paths() -> None:
    assert asset_path(inline_path("load"), "query.sql") == "prime.yaml#load/assets/query.sql"
    assert asset_path("jobs/load/job.yaml", "query.sql") == "jobs/load/assets/query.sql"
