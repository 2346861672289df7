"""The `steps` of a job: how they are read, checked, ordered and rendered."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle, plan
from agent.jobspec.checks.dry_run import Trial, try_bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.instances import with_config
from agent.jobspec.jobspec import STEPS_MAX, TriggerRule
from agent.jobspec.render.compile import compile_instance
from agent.jobspec.render.resources import tried_resources
from agent.jobspec.template_lookups import Masked, TaskOutputs
from agent.migrations.blobs import load_bundle
from agent.plugins import shipped

AT = datetime(2026, 3, 2, 2, tzinfo=UTC)
HEAD = "version: 3\nname: job\nowner: me\n"
PLUGINS = {**BUILTIN, **shipped()}


def step(*after: str, script: str = "true", **keys: Any) -> dict[str, Any]:
    return {"task": "shell", "after": after, "config": {"SCRIPT": script}, **keys}


def text(keys: dict[str, Any] | None = None, /, **steps: Any) -> str:
    """A job with each step in a line of its own, from line 5 on."""
    lines = "".join(f"  {name}: {json.dumps(one)}\n" for name, one in steps.items())
    return f"{HEAD}steps:\n{lines}" + "".join(f"{key}: {json.dumps(value)}\n" for key, value in (keys or {}).items())


def bundle(file: str) -> Bundle:
    parsed = parse_job(file, "job.yaml")
    assert parsed.job is not None, parsed.problems
    return Bundle(job=parsed.job, project="p", namespace="n", plugins=bundles.used_plugins(parsed.job, PLUGINS))


def tried(file: str, **assets: str) -> Trial:
    files = {name.replace("_", "."): content.encode() for name, content in assets.items()}
    return try_bundle(bundle(file), at=AT, secrets=Masked(), assets=files, executor=lambda _planned: "process")


@pytest.mark.parametrize(
    ("file", "line", "key", "words"),
    [
        (text(a=step(), b=step("aa")), 6, "steps.b.after", "unknown step 'aa'"),
        (text(a=step("c"), b=step("a"), c=step("b")), 5, "steps.a.after", "a -> c -> b -> a"),
        (text(a=step("a")), 5, "steps.a.after", "a -> a"),
        (text(a=step(trigger_rule="one_failed")), 5, "steps.a.trigger_rule", "requires upstream steps"),
        (text(a=step(window={"size": "1d"})), 5, "steps.a.window", "top level"),
        (text(a=step(decides=False)), 5, "steps", "failures are hidden"),
        (text(**{"a": step(for_each={"values": [1]}), "a.0": step()}), 6, "steps.a.0", "item names of a"),
        (text(**{"a/b": step()}), 5, "steps.a/b", "a step name"),
        (text({"task": {"name": "shell"}}, a=step()), 6, "task", "conflicts with"),
        (text({"window": {"size": "soon"}}, a=step()), 6, "window.size", "soon"),
        (f"{HEAD}steps: {{}}\n", 4, "steps", "got 0"),
        (text(**{f"s{number}": {"task": "shell"} for number in range(STEPS_MAX + 1)}), 5, "steps", "got 1001"),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 30 else "",
)
def test_a_wrong_graph_is_an_error_with_its_line(file: str, line: int, key: str, words: str) -> None:
    (problem,) = parse_job(file, "job.yaml").problems
    assert (problem.line, problem.key, words in problem.message) == (line, key, True), problem


def test_the_checks_of_a_task_apply_to_each_step() -> None:
    hooks = [{"name": "shell", "instance": "b", "config": {"SCRIPT": "true"}}]
    job = parse_job(text({"hooks": hooks}, a=step(task="shel"), b=step(pool="db"), c={"task": "shell"}), "job.yaml").job
    found = check_job(job, {}, "job.yaml", assets=(), pools={})
    assert {one.key for one in found} == {"steps.a.task", "steps.b.pool", "steps.c.config", "hooks[0].instance"}


def test_a_step_has_its_own_slots_and_queue_and_repeats_no_warning_of_its_job() -> None:
    keys = {"metadata": {"scheduler": {"pool": "db", "queue": "none"}}}
    steps = {"a": step(max_active=1), "b": step(pool_slots=3), "c": step(queue="gpu")}
    warned = {"metadata.scheduler.queue", "steps.b.pool_slots"}
    for more, expected in (({}, warned), ({"behavior": {"workspace": True}}, {*warned, "steps.c.queue"})):
        job = parse_job(text(keys | more, **steps), "job.yaml").job
        assert {
            one.key for one in check_job(job, {}, "job.yaml", assets=(), pools={"db": 2}, queues=["gpu"])
        } == expected


def test_steps_come_after_those_that_they_name_and_hooks_around_all() -> None:
    hooks = [{"name": "shell", "instance": kind, "hooktype": kind} for kind in ("pre", "post")]
    planned = plan(bundle(text({"hooks": hooks}, last=step("a", "b"), b=step(), a=step("b", decides=False))))
    assert [(one.name, one.after) for one in planned] == [
        ("pre", ()),
        ("b", ("pre",)),
        ("a", ("b",)),
        ("last", ("a", "b")),
        ("post", ("b", "a", "last")),
    ]
    assert (planned[2].decides, planned[-1].rule) == (False, TriggerRule.NONE_FAILED_MIN_ONE_SUCCESS)


def test_a_job_with_steps_is_stored_and_written_back_in_its_order() -> None:
    keys = {"window": {"size": "1d"}, "behavior": {"max_active_steps": 2}}
    made = bundle(text(keys, z=step(retry={"count": 1}, timeout="5m"), a=step("z", pool="db", decides=False)))
    assert parse_job(dump_job(made.job), "job.yaml").job == made.job == load_bundle(bundles.encode(made)).job


def test_steps_that_share_a_folder_concurrently_are_written_back_with_an_empty_after() -> None:
    made = bundle(text({"workdir": "shared"}, a=step(), b=step(), c=step(), d=step("c")))
    written = parse_job(dump_job(made.job), "job.yaml")
    assert (written.job, [name for name in "abc" if f"steps.{name}.after" in written.positions]) == (made.job, ["b"])


@pytest.mark.parametrize(("own", "size"), [({}, "1d"), ({"window": {"size": "2d"}}, "2d")])
def test_a_job_with_steps_inherits_only_the_window_of_a_task(own: dict[str, Any], size: str) -> None:
    above = [("this.yaml", "task: {name: sql, config: {A: b}, window: {size: 1d, location: Europe/Berlin}}")]
    job = parse_job(text(own, a=step()), "job.yaml", above).job
    assert (job.task.window.size, job.task.window.location, job.task.config) == (size, "Europe/Berlin", {})


def test_a_step_reads_its_own_config_and_the_outputs_of_earlier_steps() -> None:
    made = bundle(text(a=step(config={"SCRIPT": "true", "X": "1"}), b=step("a", script="{{ .tasks.a.outputs.n }}")))
    assets = {"x.txt": b"{{ .task.X }}", "n.txt": b"{{ .tasks.a.outputs.n }}", "day.txt": b"{{ .END_DATE }}"}
    outputs = {"a": TaskOutputs({"n": 7}), "b": TaskOutputs({})}
    a, b = (
        compile_instance(made, name, scheduled_at=AT, started_at=AT, secrets={}, assets=assets, outputs=outputs)
        for name in "ab"
    )
    assert a.files == {"x.txt": b"1", "day.txt": b"2026-03-02"}
    assert (b.files, b.environment["SCRIPT"]) == ({"n.txt": b"7", "day.txt": b"2026-03-02"}, "7")


def test_a_dry_run_finds_the_mistakes_of_each_step() -> None:
    hooks = [{"name": "shell", "config": {"SCRIPT": "true"}}]
    each = step("a", for_each={"values": "{{ .tasks.a.outputs.list }}"})
    assert tried(text({"hooks": hooks}, a=step(), b=each), q_sql="{{ .item }}", r_sql="{{ .DEND }}").problems == ()
    wrong = tried(text(a=step(script="{{ .tasks.b.outputs.n }}"), b=step(for_each={"values": "{{ .nope }}"})))
    assert [one.key for one in wrong.problems] == ["steps.a.config.SCRIPT", "steps.b.for_each.values"]
    assert [one.file for one in tried(text(a=step(), b=step()), q_sql="{{ .nope }}").problems] == ["q.sql"]
    assert [one.file for one in tried(text(a=step(), b=step()), q_sql="{{ .SCRIPT }}").problems] == ["q.sql"]


@pytest.mark.system
@pytest.mark.no_cover  # measured, it takes three times as long
def test_many_steps_can_each_have_a_query() -> None:
    steps = {f"s{number}": step() for number in range(60)}
    queries = {f"q{number}_sql": "SELECT 1 WHERE day = '{{ .START_DATE }}' " * 600 for number in range(60)}
    assert tried(text(**steps), **queries).problems == ()


def test_a_job_reads_and_writes_the_tables_of_all_its_steps() -> None:
    def load(table: str, source: str) -> dict[str, Any]:
        query = f"INSERT INTO {table} SELECT * FROM {source}"
        return {"task": "sql", "config": {"URL": "sqlite:///x.db", "TABLE": table, "QUERY": query}}

    found = tried_resources(bundle(text(a=load("core", "raw"), b=load("mart", "rates"), c=step())), AT, Masked(), {})
    assert [name.rpartition("/")[2] for name in found.destinations] == ["core", "mart"]
    assert {"raw", "rates"} <= {read.name.rpartition("/")[2] for read in found.reads}


def test_an_override_is_for_the_steps_that_have_its_name_or_else_for_all() -> None:
    job = bundle(text(a=step(config={"X": "1"}), b=step(config={}))).job
    assert [one.config for one in with_config(job, {"X": "2", "Y": "3"}).steps] == [{"X": "2", "Y": "3"}, {"Y": "3"}]
    assert with_config(job, {}) == replace(job)
