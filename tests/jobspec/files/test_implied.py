"""The settings that prime implies: a limit on runs after `trigger.success`, and alerts for on-demand jobs."""

from __future__ import annotations

import pytest

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.render.notifications import targets_of, unresolved
from tests.jobspec.json_jobs import bundle, parsed

SUCCESS = {"success": ["load"]}
PROBLEM = {
    "notify": [{"on": "problem", "channels": ["slack://#data"]}, {"on": "success", "channels": ["slack://#all"]}],
    "webhook": [{"on": "problem", "endpoints": [{"url": "http://alerts.test/"}]}],
}


@pytest.mark.parametrize(
    ("keys", "limit"),
    [
        ({"trigger": SUCCESS}, 1),
        ({"trigger": SUCCESS, "behavior": {"max_active_runs": 4}}, 4),
        ({"trigger": SUCCESS, "behavior": {"overlap": "allow"}}, None),
        ({"trigger": {"files": "/inbox/*.csv"}}, None),
        ({"schedule": {"interval": "@daily", "start_date": "2024-01-01"}}, None),
    ],
)
def test_runs_after_a_success_take_turns(keys, limit):
    assert parsed(**keys).job.behavior.max_active_runs == limit


def events(job):
    return [target.on for target in targets_of(job)]


def test_an_on_demand_job_sends_its_failures_to_its_problem_endpoints():
    job = parsed(behavior=PROBLEM).job
    assert events(job) == ["failure", "success", "failure"]
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    "keys",
    [
        {"schedule": {"interval": "@daily", "start_date": "2024-01-01"}},
        {"schedule": {"interval": "@continuous"}},
        {"schedule": {"after": "load"}},
        {"trigger": SUCCESS},
        {"trigger": {"webhook": {"secret": "HOOK"}}},
    ],
)
def test_other_jobs_keep_their_subscriptions(keys):
    assert "problem" in events(parsed(**{"behavior": PROBLEM, **keys}).job)


@pytest.mark.parametrize("on", ["failure", "job_failure"])
@pytest.mark.parametrize(
    ("subscribed", "converted"),
    [
        (["slack://#audit"], ("failure", ("slack://#data", "slack://#ops"))),
        (["slack://#ops"], ("failure", ("slack://#data",))),
        (["slack://#ops", "slack://#data"], ("problem", ("slack://#data", "slack://#ops"))),
    ],
)
def test_each_channel_gets_a_failure_once(on, subscribed, converted):
    notify = [{"on": "problem", "channels": ["slack://#data", "slack://#ops"]}, {"on": on, "channels": subscribed}]
    job = parsed(behavior=PROBLEM | {"notify": notify}).job
    assert [(entry.on, entry.channels) for entry in job.behavior.notify] == [converted, (on, tuple(subscribed))]
    assert job.behavior.webhook[0].on == "failure"
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(
    ("subscribed", "on"),
    [
        ({"url": "http://audit.test/"}, "failure"),
        ({"url": "http://alerts.test/", "body": {"room": "audit"}}, "failure"),
        ({"url": "http://alerts.test/"}, "problem"),
    ],
)
def test_each_endpoint_gets_a_failure_once(subscribed, on):
    webhook = [*PROBLEM["webhook"], {"on": "failure", "endpoints": [subscribed]}]
    behavior = parsed(behavior=PROBLEM | {"webhook": webhook}).job.behavior
    assert (behavior.webhook[0].on, behavior.notify[0].on) == (on, "failure")


@pytest.mark.parametrize(
    ("text", "warned"),
    [
        ("{{ .event.problem.why }}", ["behavior.webhook[0].endpoints[0]"]),
        ("{{ with .event.problem }}{{ .why }}{{ else }}{{ .event.summary }}{{ end }}", []),
    ],
)
def test_a_body_that_needs_a_problem_gets_a_warning_in_an_on_demand_job(text, warned):
    behavior = {"webhook": [{"on": "problem", "endpoints": [{"url": "http://alerts.test/", "body": {"text": text}}]}]}
    assert [problem.key for problem in unresolved(bundle(behavior=behavior), {}, "job.yaml")] == warned
