"""The templates of an instance, and the jobs that a job names."""

from __future__ import annotations

from agent.jobspec.bundle import spec_of
from agent.jobspec.instances import named_jobs, templates_of
from tests.jobspec.specs import job

JOB = job("""
version: 3
name: report
owner: me
schedule: {after: shop/orders}
dependencies: [{job: bank/rates}, {command: {name: ready, run: "true"}}]
env: {REGION: eu, LIMIT: "1", SHOP: berlin}
secrets: [TOKEN]
hooks: [{name: shell, hooktype: pre, when: "true", config: {SCRIPT: fetch}}]
steps:
  load:
    task: shell
    config: {SHOP: paris}
    env: {LIMIT: "2"}
    for_each: {values: [a, b]}
    approval: {text: "Load?"}
    reads: [orders]
    writes: [revenue]
""")


def listed(instance, defaults=None):
    templates = templates_of(JOB, spec_of(JOB, instance), defaults)
    return [(found.kind.name, found.source.name, found.key, found.name, found.text) for found in templates]


def test_each_template_of_a_step_has_its_key_and_source_and_overridden_ones_are_omitted():
    defaults = {"REGION": "us", "SHOP": "rome", "FORMAT": "csv"}
    assert listed("load", defaults) == [
        ("CONFIG", "PLUGIN", "steps.load.task", "FORMAT", "csv"),
        ("ENV", "JOB", "env.REGION", "REGION", "eu"),
        ("ENV", "INSTANCE", "steps.load.env.LIMIT", "LIMIT", "2"),
        ("SECRET", "JOB", "secrets", "TOKEN", "{{ .secret.TOKEN }}"),
        ("CONFIG", "INSTANCE", "steps.load.config.SHOP", "SHOP", "paris"),
        ("FOR_EACH", "INSTANCE", "steps.load.for_each.values", "", "a"),
        ("FOR_EACH", "INSTANCE", "steps.load.for_each.values", "", "b"),
        ("APPROVAL", "INSTANCE", "steps.load.approval.text", "", "Load?"),
        ("TABLE", "INSTANCE", "steps.load.reads", "", "orders"),
        ("TABLE", "INSTANCE", "steps.load.writes", "", "revenue"),
    ]


def test_approvals_and_table_names_do_not_affect_the_work():
    templates = templates_of(JOB, spec_of(JOB, "load"))
    assert [found.text for found in templates if not found.kind.affects_work] == ["Load?", "orders", "revenue"]


def test_hooks_and_commands_have_templates_too():
    assert listed("shell")[-2:] == [
        ("CONFIG", "INSTANCE", "hooks[0].config.SCRIPT", "SCRIPT", "fetch"),
        ("WHEN", "INSTANCE", "hooks[0].when", "", "true"),
    ]
    assert listed("ready") == [("CONFIG", "INSTANCE", "dependencies[1].command.run", "SCRIPT", "true")]


def test_a_job_names_others_in_its_schedule_and_dependencies():
    assert [(named.relation.name, named.key, named.name_in("shop")) for named in named_jobs(JOB)] == [
        ("AFTER", "schedule.after", "orders"),
        ("DEPENDENCY", "dependencies[0].job", "bank/rates"),
        ("DEPENDENCY", "dependencies[2].job", "orders"),
    ]


def test_a_job_names_others_in_its_trigger_and_inputs():
    keys = "trigger: {success: [load]}, inputs: [load], task: {name: shell}"
    named = named_jobs(job(f"{{version: 3, name: report, owner: me, {keys}}}"))
    assert [(relation.name, key, name) for relation, key, name in named] == [
        ("TRIGGER", "trigger.success", "load"),
        ("INPUT", "inputs", "load"),
    ]
