"""When continuous jobs and jobs with `trigger.success` are due."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job, JobResources
from agent.runtable.rows.model import Origin, Reason
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import ScheduleTerms, Starts, Timetable
from agent.runtable.table import Table
from agent.runtable.ticks.triggered import due_ms, has_events, watched_by, watcher_of
from tests.runtable.builders import HOUR_MS, task
from tests.runtable.scheduling import SPEC, Scheduling

CONTINUOUS = Starts(continuous=True)
AFTER_BOTH = Starts(success=("early", "late"))
PAGED = (NotificationRule(EventKind.FAILURE, "pager", "notify[0]", resolves=True),)


class Triggering(Scheduling):
    """A driver that plays the leader's part for triggered jobs."""

    def put(self, name: str, starts: Starts | None, interval: str = "", namespace: str = "n") -> None:
        job = Job(namespace, SPEC, "me", "", interval, "bq2bq", self.now_ms)
        terms = ScheduleTerms(Timetable(interval), starts=starts)
        assert self.say(c.PutScheduledJobs(self.now_ms, "p", {name: job}, {}, {name: terms})).ok

    def command(self, run_id: str, job: str = "c") -> c.StartTriggered:
        run = c.SubmitRun(
            self.now_ms, run_id, "p", "n", job, self.now_ms, Origin.CONTINUOUS, "schedule", "a1", "", "", HOUR_MS,
            "bundle", HOUR_MS, HOUR_MS, (task(),), wants=PAGED,
        )  # fmt: skip
        return c.StartTriggered(self.now_ms, "p", job, SPEC, run)

    def wait_ms(self, job: str = "c") -> int | None:
        at_ms = due_ms(self.table, f"p/{job}")
        return None if at_ms is None else max(0, at_ms - self.now_ms)

    def cycle(self, run_id: str, reason: Reason | None = None) -> None:
        """Wait until the continuous job is due, and let one run end."""
        self.now_ms += self.wait_ms() or 0
        assert self.say(self.command(run_id)).ok
        self.go("bq2bq", reason, run_id)

    def finish(self, job: str, run_id: str, reason: Reason | None = None) -> None:
        assert self.submit(job=job, run_id=run_id, origin=Origin.EVENT).ok
        self.go("bq2bq", reason, run_id)

    def rename(self, job: str, name: str, starts: Starts | None) -> None:
        row = self.table.rows.jobs["p"][job]
        terms = ScheduleTerms(Timetable(""), starts=starts)
        assert self.say(c.RenameJob(self.now_ms, "p", job, name, row, JobResources(), terms)).ok

    def mark_success(self, run_id: str) -> None:
        record = next(one.record for one in self.finished if one.run.id == run_id)
        index = self.table.rows.finished[run_id].index
        assert self.say(c.MarkRun(self.now_ms, run_id, record, index, who="me", via="a1", why="fine")).ok


@pytest.fixture
def driver() -> Triggering:
    driver = Triggering()
    driver.found()
    driver.put("c", CONTINUOUS)
    return driver


def test_a_run_follows_the_previous_one_at_most_every_five_seconds(driver: Triggering) -> None:
    driver.cycle("r1")
    assert (driver.wait_ms(), driver.say(driver.command("r2")).code) == (5_000, "stale")
    driver.now_ms += 5_000
    assert driver.say(driver.command("r2")).ok
    driver.now_ms += 60_000
    assert (driver.wait_ms(), driver.say(driver.command("r3")).code) == (None, "stale")
    driver.go("bq2bq", run_id="r2")
    assert driver.wait_ms() == 0


def test_the_pause_after_failures_doubles_up_to_five_minutes_and_an_apply_ends_it(driver: Triggering) -> None:
    pauses = []
    for number in range(7):
        driver.cycle(f"r{number}", Reason.EXIT_CODE)
        pauses.append(driver.wait_ms())
    assert pauses == [10_000, 20_000, 40_000, 80_000, 160_000, 300_000, 300_000]
    driver.put("c", CONTINUOUS)
    assert (driver.wait_ms(), driver.table.rows.triggered["p/c"].failures) == (5_000, 7)


def test_consecutive_failures_notify_once_and_the_next_success_resolves_them(driver: Triggering) -> None:
    for number, reason in enumerate([Reason.EXIT_CODE, Reason.EXIT_CODE, None, Reason.EXIT_CODE]):
        driver.cycle(f"r{number}", reason)
    sent = [(event.kind, event.run_id) for event in driver.table.rows.events.values()]
    assert sent == [(EventKind.FAILURE, "r0"), (EventKind.RESOLVED, "r0"), (EventKind.FAILURE, "r3")]


def test_disable_after_counts_the_failures_since_the_job_was_enabled(driver: Triggering) -> None:
    driver.put("c", replace(CONTINUOUS, disable_after=2))
    for first, second in (("r1", "r2"), ("r3", "r4")):
        driver.cycle(first, Reason.EXIT_CODE)
        driver.cycle(second, Reason.EXIT_CODE)
        assert driver.wait_ms() is None
        driver.enable("c")
    driver.cycle("r5")
    sent = [(event.kind, event.run_id) for event in driver.table.rows.events.values()]
    assert sent == [(kind, run) for kind in (EventKind.FAILURE, EventKind.RESOLVED) for run in ("r1", "r2", "r4")]


def test_failures_from_before_a_job_was_disabled_are_not_reported_again(driver: Triggering) -> None:
    driver.cycle("r1", Reason.EXIT_CODE)
    driver.enable("c")
    assert driver.table.rows.triggered["p/c"].failures == 1
    driver.disable("c")
    driver.enable("c")
    assert driver.table.rows.triggered["p/c"].failures == 0
    driver.cycle("r2")
    sent = [(event.kind, event.run_id) for event in driver.table.rows.events.values()]
    assert sent == [(EventKind.FAILURE, "r1"), (EventKind.RESOLVED, "r1")]


def test_neither_a_cancelled_run_nor_the_mark_of_an_old_one_ends_a_failure(driver: Triggering) -> None:
    driver.cycle("r1", Reason.EXIT_CODE)
    driver.cycle("r2", Reason.EXIT_CODE)
    driver.now_ms += 20_000
    assert driver.say(driver.command("r3")).ok
    driver.cancel("r3")
    driver.mark_success("r1")
    assert (driver.wait_ms(), driver.table.rows.triggered["p/c"].failed_run) == (5_000, "r2")
    driver.mark_success("r2")
    assert driver.table.rows.triggered["p/c"].failures == 0


def test_no_other_run_is_accepted_while_one_is_unfinished(driver: Triggering) -> None:
    driver.cycle("r1", Reason.EXIT_CODE)
    assert driver.submit(job="c", run_id="manual").ok
    assert (driver.submit(job="c", run_id="second").code, driver.retry("r1").code) == ("continuous_running",) * 2
    assert driver.wait_ms() is None


def test_a_continuous_job_runs_only_between_its_dates(driver: Triggering) -> None:
    driver.put("c", replace(CONTINUOUS, first_ms=driver.now_ms + HOUR_MS, last_ms=driver.now_ms + HOUR_MS + 1000))
    assert driver.wait_ms() == HOUR_MS
    driver.cycle("r1")
    assert driver.wait_ms() is None


def test_a_job_that_has_run_waits_for_a_later_start_date(driver: Triggering) -> None:
    """Airflow's issue 45081 created an empty run every second."""
    driver.cycle("r1")
    driver.put("c", replace(CONTINUOUS, first_ms=driver.now_ms + HOUR_MS))
    driver.now_ms += 60_000
    assert (driver.wait_ms(), driver.say(driver.command("r2")).code) == (HOUR_MS - 60_000, "stale")


def test_a_command_about_another_spec_or_job_has_no_effect(driver: Triggering) -> None:
    command = driver.command("r1")
    assert driver.say(replace(command, spec="older")).code == "stale"
    assert driver.say(replace(command, run=driver.command("r1", "j").run)).code == "invalid"
    assert driver.submit(run_id="r1").ok
    assert (driver.say(command).code, driver.wait_ms()) == ("exists", 0)


def test_an_obstacle_is_kept_until_a_run_starts(driver: Triggering) -> None:
    assert driver.say(c.StartTriggered(driver.now_ms, "p", "c", SPEC, None, "not allowed")).ok
    assert (driver.table.rows.triggered["p/c"].obstacle, driver.wait_ms()) == ("not allowed", 0)
    driver.cycle("r1")
    assert driver.table.rows.triggered["p/c"].obstacle == ""


def test_a_disabled_job_stays_disabled_when_its_kind_of_schedule_changes(driver: Triggering) -> None:
    driver.disable("c")
    driver.put("c", AFTER_BOTH)
    driver.put("c", None, "0 * * * *")
    assert driver.table.rows.schedules["p/c"].off is not None
    driver.put("c", CONTINUOUS)
    assert driver.wait_ms() is None
    driver.enable("c")
    assert (driver.wait_ms(), driver.table.rows.schedules["p/c"].off) == (0, None)


def test_the_row_follows_a_rename_and_is_deleted_with_the_job(driver: Triggering) -> None:
    driver.disable("c")
    driver.rename("c", "load--watch", replace(CONTINUOUS, target="load"))
    assert (watcher_of(driver.table.rows, "p", "load"), watcher_of(driver.table.rows, "p", "j")) == ("load--watch", "")
    assert [has_events(driver.table.rows, "p", job) for job in ("load", "load--watch")] == [True, False]
    row = driver.table.rows.triggered["p/load--watch"]
    assert (watched_by("load--watch", row), watched_by("load", row)) == ("load", "")
    driver.enable("load--watch")
    assert (driver.wait_ms("load--watch"), driver.wait_ms()) == (0, None)
    assert driver.say(c.DeleteJob(driver.now_ms, "p", "n", "load--watch")).ok
    assert not driver.table.rows.triggered


def test_successes_share_one_run_while_another_waits_to_start(driver: Triggering) -> None:
    driver.put("report", AFTER_BOTH)
    driver.finish("early", "e0", Reason.EXIT_CODE)
    assert driver.wait_ms("report") is None
    driver.finish("early", "e1")
    assert driver.submit(job="late", run_id="l1").ok
    assert driver.submit(job="late", run_id="l2").ok
    driver.plan()
    driver.drain(on=True)
    assert driver.say(driver.command("r1", "report")).ok
    for run_id in ("l1", "l2"):
        driver.start("bq2bq", run_id)
        driver.end("bq2bq", run_id=run_id)
    assert driver.wait_ms("report") is None
    driver.drain(on=False)
    driver.plan()
    assert driver.say(driver.command("r2", "report")).ok
    driver.go("bq2bq", run_id="r2")
    assert driver.wait_ms("report") is None


def test_a_mark_outlasts_disabling_an_apply_and_a_restart(driver: Triggering) -> None:
    driver.put("report", AFTER_BOTH)
    driver.disable("report")
    driver.table = Table.load(driver.table.image())
    driver.finish("late", "l1")
    driver.pass_time(1000 * HOUR_MS)
    driver.put("report", AFTER_BOTH)
    assert driver.wait_ms("report") is None
    driver.enable("report")
    assert driver.wait_ms("report") == 0


def test_a_trigger_follows_renames_and_ignores_other_namespaces(driver: Triggering) -> None:
    driver.put("early", None)
    driver.put("report", AFTER_BOTH)
    driver.put("foreign", Starts(success=("early",)), namespace="other")
    driver.rename("early", "dawn", None)
    driver.rename("report", "summary", AFTER_BOTH)
    driver.finish("early", "e1")
    assert driver.wait_ms("summary") is None
    driver.finish("dawn", "d1")
    assert (driver.wait_ms("summary"), driver.wait_ms("foreign")) == (0, None)
