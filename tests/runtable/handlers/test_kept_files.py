"""When the manifests of kept files and held changes are replaced, and how long their key lasts."""

from __future__ import annotations

import pytest

from agent.runtable import commands as c
from agent.runtable.handlers.kept_files import manifests_of
from agent.runtable.rows.audit import By
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.file_rows import Manifests, files_secret
from agent.runtable.rows.model import Limits, Reason
from agent.runtable.rows.schedule_rows import ScheduleTerms, Timetable
from tests.runtable.builders import HOUR_MS, START_MS, Driver, task

JOB = Job("n", "spec", "me", "task", "", "", 0)
NOTHING = Manifests()
BOTH = Manifests("kept", "held")
WRITER = ("r1", "bq2bq", 1)


@pytest.fixture
def driver() -> Driver:
    driver = Driver().found()
    driver.say(c.PutJobs(START_MS, "p", {"j": JOB}))
    return driver


def save(driver: Driver, before: Manifests, after: Manifests, *, job="j", key=b"key", project="p", **more) -> str:
    return driver.say(c.SaveFiles(START_MS, project, "n", job, key, before, after, **more)).code


def has_key(driver: Driver, project: str = "p") -> bool:
    return files_secret(project) in driver.table.rows.secrets


def test_both_manifests_are_replaced_together_and_only_from_their_current_version(driver):
    assert save(driver, NOTHING, BOTH) == "ok"
    for outdated in (NOTHING, Manifests("kept"), Manifests("", "held")):
        assert save(driver, outdated, Manifests("other")) == "files_moved"
    assert save(driver, BOTH, Manifests("other"), key=b"another key") == "files_moved"
    assert manifests_of(driver.table, "p", "n", "j") == BOTH
    assert save(driver, BOTH, Manifests("other")) == "ok"
    assert manifests_of(driver.table, "p", "n", "j") == Manifests("other")


def test_only_an_open_attempt_can_save_even_if_it_is_being_stopped_or_the_table_is_full(driver):
    driver.submit(task())
    assert save(driver, NOTHING, BOTH, writer=WRITER) == "stale"
    driver.plan()
    driver.start("bq2bq")
    driver.cancel()
    driver.say(c.SetLimits(START_MS, Limits(bytes_max=1)))
    assert save(driver, NOTHING, BOTH, writer=("r1", "bq2bq", 2)) == "stale"
    assert save(driver, NOTHING, BOTH, writer=WRITER) == "ok"
    driver.end("bq2bq", Reason.CANCELLED)
    assert save(driver, BOTH, NOTHING, writer=WRITER) == "stale"


def test_changes_are_held_only_with_an_applied_job_of_the_same_namespace(driver):
    assert save(driver, NOTHING, BOTH, job="gone") == "unknown_job"
    assert save(driver, NOTHING, BOTH, project="gone") == "unknown_project"
    assert (driver.table.rows.kept_files, has_key(driver)) == ({}, False)
    save(driver, NOTHING, BOTH)
    assert manifests_of(driver.table, "p", "other", "j") == NOTHING


def test_a_download_is_audited_even_if_the_files_have_changed_since(driver):
    save(driver, NOTHING, BOTH)
    assert save(driver, Manifests("older"), Manifests("older"), by=By("ann"), what="get files") == "ok"
    assert (driver.table.rows.changes[-1].who, manifests_of(driver.table, "p", "n", "j")) == ("ann", BOTH)


def test_a_project_has_a_key_as_long_as_it_has_files(driver):
    save(driver, NOTHING, BOTH)
    save(driver, BOTH, Manifests("", "held"))
    assert has_key(driver)
    save(driver, Manifests("", "held"), NOTHING)
    assert not has_key(driver)
    assert save(driver, NOTHING, BOTH, key=b"a new key") == "ok"


@pytest.mark.parametrize(("before", "after"), [(BOTH, {"p/n": "kept"}), (Manifests("", "held"), {})])
def test_deleting_a_job_drops_its_held_changes_but_not_the_kept_files(driver, before, after):
    save(driver, NOTHING, before)
    driver.say(c.DeleteJob(START_MS, "p", "n", "j"))
    assert (driver.table.rows.kept_files, driver.table.rows.held_files, has_key(driver)) == (after, {}, bool(after))


def test_a_job_keeps_its_held_changes_and_its_first_success_when_it_is_renamed(driver):
    for run_id, reason in (("r1", Reason.EXIT_CODE), ("r2", None)):
        assert not driver.table.rows.first_successes
        driver.submit(task(), run_id=run_id)
        driver.go("bq2bq", reason, run_id)
    save(driver, NOTHING, BOTH)
    terms = ScheduleTerms(Timetable(""))
    assert driver.say(c.RenameJob(START_MS, "p", "j", "k", JOB, JobResources(), terms)).ok
    assert (driver.table.rows.held_files, [*driver.table.rows.first_successes]) == ({"p/k": "held"}, ["p/k"])
    driver.say(c.DeleteJob(START_MS, "p", "n", "k"))
    assert not driver.table.rows.first_successes


def test_the_files_of_a_test_end_with_its_project(driver):
    save(driver, NOTHING, BOTH)
    driver.say(c.PutTestProject(START_MS, "t", START_MS + HOUR_MS))
    assert save(driver, NOTHING, Manifests("of the test"), project="t") == "ok"
    driver.say(c.DeleteTestProject(START_MS, "t"))
    assert (driver.table.rows.kept_files, has_key(driver, "t"), has_key(driver)) == ({"p/n": "kept"}, False, True)
