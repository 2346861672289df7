"""Which of a job's templates its watcher gets, although it has no event and no state of the job."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.watchers import watcher_spec
from tests.jobspec.specs import job


def watched_job(**keys):
    task = {"name": "sql", "config": {"TABLE": "arrivals"}}
    return job(
        json.dumps({"version": 3, "name": "load", "owner": "me", "task": task, "trigger": {"files": "/drop"}, **keys})
    )


@pytest.mark.parametrize(
    ("template", "is_kept"),
    [
        ("https://{{ .params.shop }}.example.com/v1/event", True),
        ('{{ .params.shop | printf "%s/headers" }} {{ .proj.event }}', True),
        ('{{ index .proj "state" }}', True),
        ("{{ $p := .params }}{{ $p.item }} {{ (.params).state }}", True),
        ("{{ toJson .params }}", True),
        ("{{ .params.event.id }}", False),
        ("{{ $.params.headers }}", False),
        ('{{ index .params "event" }}', False),
        ("{{ with .params }}\n{{ .event }}{{ end }}", False),
        ("{{ toJson (.state) }}", False),
        ('{{ printf "{%s}" .state.last }}', False),
    ],
)
def test_a_watcher_gets_the_variables_that_need_no_run_of_its_job(template, is_kept):
    watcher = watcher_spec(watched_job(env={"FEED": template}))
    assert bool(watcher.env) is is_kept
