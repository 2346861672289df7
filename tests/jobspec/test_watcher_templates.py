"""Which of a job's templates its watcher gets, although it has no event and no state of the job."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.template_lookups import Masked
from agent.jobspec.watchers import rejecting_spec, watcher_spec
from agent.plugins import shipped
from tests.jobspec.specs import AT, job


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


@pytest.mark.parametrize("generate", [watcher_spec, lambda spec: rejecting_spec(spec, "the event is too large")])
def test_a_generated_job_runs_without_the_assets_that_only_its_job_can_render(generate):
    assets = {
        "query.sql": b"INSERT INTO arrivals VALUES ({{ sqlQuote .params.event.path }})",
        "cursor.sql": b"{{ .state.last }}",
        "table.sql": b"{{ .task.TABLE }}",
        "includes.sql": b'{{ template "query.sql" . }}',
        "requirements.txt": b"pandas=={{ .params.pandas }}",
    }
    spec = generate(watched_job(state={"last": 0}, params={"pandas": {"default": "3"}}))
    bundle = Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()), params={"pandas": "3"})
    trial = try_bundle(bundle, at=AT, secrets=Masked(), assets=assets, executor=None)
    assert trial.problems == ()
    [task] = trial.tasks
    assert {path: task.files[path] for path in assets if path in task.files} == {"requirements.txt": b"pandas==3"}
    assert task.left_out.keys() == assets.keys() - {"requirements.txt"}
