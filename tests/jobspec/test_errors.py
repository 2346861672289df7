from dataclasses import replace

from agent.jobspec.errors import Problem, as_forecast


def test_a_message_includes_its_hint_once():
    problem = Problem("job.yaml", 1, 1, "name", "is missing", hint="add it")
    assert str(problem) == "job.yaml:1:1: name: is missing; add it"
    assert replace(problem, message=f"{problem.message} (in the job a)").message == "is missing; add it (in the job a)"


def test_a_forecast_turns_an_error_into_a_warning_once():
    error = Problem("job.yaml", 3, 1, "name", "is taken", hint="rename it")
    forecast = as_forecast(error)
    assert (forecast.severity, forecast.line, forecast.hint) == ("warning", 3, "rename it")
    assert forecast.message.endswith(error.message)
    assert as_forecast(forecast) == forecast
