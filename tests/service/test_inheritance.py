"""What a repair keeps of a run whose plugin or image has changed since."""

from dataclasses import replace

from agent.days.repair.reuse.kept_work import kept_instances
from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.files.job import parse_job
from agent.plugins import shipped
from agent.runtable.rows.model import Reason
from agent.runtable.table import unpack_run
from agent.service.jobs.code.work import Edits
from tests.runtable.builders import Driver, task

JOB = parse_job(
    "{version: 3, name: job, owner: me, steps: {a: {task: python}, b: {task: python, after: [a]}}}", "j"
).job


def test_an_upgrade_or_a_new_image_repeats_no_finished_step_but_a_change_of_its_work_does() -> None:
    driver, plans = Driver().found(), (task("a"), task("b", after=("a",)))
    driver.submit(*plans)
    driver.go("a")
    driver.go("b", Reason.EXIT_CODE, exit_code=1)
    run = unpack_run(driver.finished[0].record)
    present = Bundle(job=JOB, project="p", namespace="n", plugins=used_plugins(JOB, shipped()))
    other = replace(present, plugins={"python": replace(present.plugins["python"], programs={"start.py": "0" * 64})})
    assert [kept.name for kept in kept_instances(run, other, present, plans, Edits())] == ["a"]
    assert kept_instances(run, present, other, plans, Edits()) == ()
    deployed = replace(present, variables={"PRIME_TASK_IMAGE": "tasks:2"}, params={"dates": {}})
    assert [kept.name for kept in kept_instances(run, present, deployed, plans, Edits())] == ["a"]
    assert kept_instances(run, present, replace(deployed, variables={"TARGET": "other"}), plans, Edits()) == ()
    assert kept_instances(run, deployed, replace(deployed, params={"dates": {"day": 1}}), plans, Edits()) == ()
