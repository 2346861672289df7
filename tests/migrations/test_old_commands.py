"""Stored jobs keep their rules for failures and values in commands."""

from dataclasses import replace

import pytest

from agent.migrations.old_defaults import changes_of, spelled_out
from tests.migrations.jobs import stored

PARAMS = {
    "text": {},
    "limit": {"type": "integer"},
    "region": {"choices": ["eu", "us"]},
    "school": {"choices": ["North Academy"]},
}
ALLOWED = {"inner_failures": "inner_failure", "values_as_written": "changed_value"}


def changed(bundle):
    return {change.name for change in changes_of(bundle)}


def shell(script):
    return {"run": script}


def container(command):
    return {"task": {"name": "container", "config": {"IMAGE": "debian", "COMMAND": command}}}


@pytest.mark.parametrize(
    ("keys", "names"),
    [
        (shell("./a.sh\n./b.sh"), set()),
        (shell("a=$(./a.sh)"), {"inner_failures"}),
        (shell(". /srv/library"), {"inner_failures"}),
        (shell("#!/bin/bash\na=$(./a.sh)"), set()),
        (container("./a.sh && ./b.sh"), set()),
        (container("./a.sh\n./b.sh"), {"inner_failures"}),
        (container("./a.sh\n./b.sh") | {"allow": ["inner_failure"]}, set()),
        (shell("echo {{ .params.text }}"), {"values_as_written"}),
        (shell("echo {{ .params.school }}"), {"values_as_written"}),
        (shell("echo '{{ toJson .params }}'"), {"values_as_written"}),
        (shell('echo "{{ .secret.TOKEN }}"'), {"values_as_written"}),
        (shell('echo "{{ shellQuote .params.region }}"'), {"values_as_written"}),
        (shell("echo {{ .params.text }}") | {"allow": ["changed_value"]}, set()),
        (shell("echo {{ shellQuote .params.text }} {{ .params.limit }} {{ .params.region }} {{ .DSTART }}"), set()),
        ({"task": {"name": "python", "config": {"ARGS": "{{ .params.text }}"}}}, {"values_as_written"}),
    ],
)
def test_a_stored_job_allows_the_checks_that_could_stop_it(keys, names):
    bundle = stored(keys | {"params": PARAMS}, lacking=("level",))
    assert changed(bundle) & ALLOWED.keys() == names
    assert set(spelled_out(bundle).job.allow or ()) >= {ALLOWED[name] for name in names}


def test_a_script_asset_counts_because_it_is_not_read():
    bundle = replace(stored({"task": {"name": "shell"}}, lacking=("level",)), assets={"script.sh": "0" * 64})
    assert changed(bundle) >= ALLOWED.keys()
