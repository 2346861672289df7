from dataclasses import replace

from agent.jobspec.errors import Problem


def test_a_message_includes_its_hint_once():
    problem = Problem("job.yaml", 1, 1, "name", "is missing", hint="add it")
    assert str(problem) == "job.yaml:1:1: name: is missing; add it"
    assert replace(problem, message=f"{problem.message} (in the job a)").message == "is missing; add it (in the job a)"
