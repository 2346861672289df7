"""The `job.requirements` key in optimus.yaml."""

import pytest

from agent.jobspec.files.project import parse_project


def parsed(requirements):
    text = f"project: {{name: shop}}\nnamespaces: [{{name: etl, job: {{path: jobs, requirements: {requirements}}}}}]\n"
    return parse_project(text, "optimus.yaml")


@pytest.mark.parametrize("path", ["requirements.txt", "deps/prod.in", "etl/poetry.lock", "Pipfile.lock", "uv.lock"])
def test_a_supported_file_is_stored_by_its_normalised_path(path):
    project, problems = parsed(f"./{path}")
    assert (problems, project.namespaces[0].requirements) == ((), path)


@pytest.mark.parametrize("path", ["/etc/requirements.txt", "../requirements.txt", "Pipfile", "setup.py", "a/uv.lock"])
def test_any_other_file_is_rejected(path):
    project, problems = parsed(path)
    assert (project, [problem.key for problem in problems]) == (None, ["namespaces[0].job.requirements"])
