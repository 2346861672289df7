"""Which texts of a job without an edition are found to have printed a missing value."""

from __future__ import annotations

import pytest

from tests.jobspec.editions.jobs import bundle, compiled

PARAMS = {"customer": {"required": False}, "note": {}}
MISSING = 'index .params "customer"'


@pytest.mark.parametrize(
    ("place", "text", "found"),
    [
        ("config", f"{{{{ {MISSING} }}}}", {"task.config.VALUE": 1}),
        ("config", f'{{{{ printf "%s" ({MISSING}) }}}}', {"task.config.VALUE": 1}),
        ("config", f"{{{{ with {MISSING} }}}}{{{{ . }}}}{{{{ end }}}}", {}),
        ("config", "<nil> {{ .params.note }}", {}),
        ("env", f"<nil> {{{{ {MISSING} }}}}", {}),
        ("env", f"{{{{ print ({MISSING}) }}}}", {"task.env.VALUE": 1}),
        ("asset", f"SELECT 1\nWHERE customer = '{{{{ {MISSING} }}}}'", {"query.sql": 2}),
    ],
)
def test_only_a_printed_nil_counts_and_not_the_same_words(place, text, found):
    task = {"name": "shell", "config": {"SCRIPT": "true"}, "env": {}}
    assets = {"query.sql": text} if place == "asset" else {}
    if not assets:
        task[place]["VALUE"] = text
    job = bundle(None, task=task, params=PARAMS, given={"note": "<no value>"}, assets=assets)
    assert compiled(job, assets=assets).printed_nil == found


def test_a_hook_does_not_repeat_what_the_task_has_printed():
    task = {"name": "shell", "config": {"SCRIPT": f"echo {{{{ {MISSING} }}}}"}}
    hook = {"name": "shell", "instance": "tell", "hooktype": "post", "config": {"SCRIPT": "true"}}
    job = bundle(None, task=task, hooks=[hook], params=PARAMS, given={"note": "a"})
    assert compiled(job, "tell").printed_nil == {}
