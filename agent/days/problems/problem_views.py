"""What clients receive about problems. Names, fields and docstrings are part of the API."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import date, datetime

import msgspec

from agent.days.problems.tick_ranges import Ticks
from agent.jobspec.data_windows import DataDays
from agent.lineage.ledger_rows import OutdatedCause
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.service.auth.reach import namespace_of
from agent.service.data_days import JobWindows
from agent.service.job_groups import JobGroup
from agent.service.schedules.ending_lists import EndingScheduleView
from agent.util.suggested_commands import SuggestedCommand
from agent.util.timestamps import moment


class JobTicksView(msgspec.Struct, frozen=True, kw_only=True):
    """Some ticks of a job: `count` of those from `first` to `last`. The other keys describe the last one.

    - `kind`: `failed`, `cancelled`, `missed`, `upstream_failed`, `overdue` (unfinished after its deadline), `blocked`
      (it waits for a missing tick, or for a closed one without a success), `repairing` (it runs again), `stale`, or
      `unfinished` (not missing).
    - `state`: as in the job's tick record.
    - `run`: null if it has none, or none is known.
    - `closed`: it has no success and does not count as missing, but holds up missing ticks.
    - `changed`: the applied job differs from that of its run. Only for the first roots of a problem.
    - `expected_end`: null without enough history, or if it waits for something outside the cluster.
    - `if_repaired`: that end assumes a repair that starts now.
    - `data`: of all ticks from `first` to `last`, null for a job without a window.
    """

    project: str
    namespace: str
    job: str
    first: datetime
    last: datetime
    count: int
    kind: str
    state: TickState
    run: str | None = None
    closed: bool = False
    changed: bool = False
    expected_end: datetime | None = None
    if_repaired: bool = False
    data: DataDays | None = None


class DeadlineView(msgspec.Struct, frozen=True, kw_only=True):
    """The deadline of a tick that a problem holds up, or will. `expected_end`, `if_repaired`: as in `JobTicksView`."""

    project: str
    namespace: str
    job: str
    tick: datetime
    due: datetime
    passed: bool
    expected_end: datetime | None
    if_repaired: bool
    data: DataDays | None = None


class ProblemModelView(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A dbt model that a failed run has not built or not tested. `result`: as in `ModelView`, in that run."""

    id: str
    table: str
    result: str
    failed_tests: list[str]


class ProblemGroupView(msgspec.Struct, frozen=True, kw_only=True):
    """The ticks that have one cause (`roots`), and the missing ticks that they hold up (`blocks`).

    The lists have one entry for each job, the selected jobs first, and are cut. The numbers are of the whole.

    - `id`: derived from the cause. Requests that repair or dismiss take it.
    - `kind`: of the roots, as in `JobTicksView`. The roots of a repair are `repairing`, also before they start.
    - `why`, `instance`, `output`: of the first root. `output` is the last line of its failed attempt, "" if unknown.
    - `exception`: the Python exception that ended that attempt, "" if none did. Show it instead of `output`.
    - `hook`: `instance` if that is a hook, else "". `step`: the failed step of a job with steps, else "".
    - `since`: the oldest of the root ticks. `data`: its data. `until`, `until_data`: the same for the newest.
    - `instances_differ`: the listed roots failed in different steps or hooks, so `instance` does not describe them all.
    - `deadlines`: those to come, the next first; then those that have passed.
    - `changed_jobs`: how many of the listed roots have `changed`.
    - `replay`: a repair or replay that is under way for one of the roots that concern the selected jobs.
    - `repairable`: a repair of this `id` has ticks to run, with the options in `repair_options` (`stale`, `older`).
    - `command`: what to type, "" if only waiting helps. `advice`: what to know before that. Both are for the selected
      jobs and the ticks that hold them up.
    - `narrowed`: some roots do not concern the selected jobs, so `command` need not repair them.
    - `dismissed_inputs`: the oldest dismissed ticks that the roots need. A repair runs them only if it names them.
    - `tables`: the first of the `table_count` tables that the caller's jobs among roots and blocks write. Of a dbt
      job's models only the affected ones count, and the failed ones come first. `models`: the first 20 of these.
      The tables that the caller's builds make from the missing data count too.
    - `ready_readers`: the blocked jobs (`project/job`) that read only complete tables of a failed dbt job.
    - `counted_ticks`: its share of the report's `open_ticks`. A tick that several problems block counts for the first.
    - `command_advice`: the part of `advice` that is only about typing `command`.
    - `first_command`: the `command` or `refresh_command` of an out-of-date dbt model that holds up the repair, or "".
    - `command_project`: the project to which `command` limits the problem, or null.
    - `names_ticks`: `command` runs ticks that a repair of this `id` leaves out, such as dismissed or cancelled ones.
    - `exclusion`: the exact cause if `backfill --except` left the roots out, else "". Show it instead of `why`.
    - `dismiss_command`: dismisses such roots, else "".
    - `grouped_roots`, `grouped_blocks`: the first jobs, with one entry per family. Empty unless that merges jobs.
    - `grouped_root_jobs`: `root_jobs` if each family counts once.
    - `remedy`: `command` in structured form.
    - `why_text`: `why` for display. Unlike `why`, it may be reworded in a later release.
    """

    id: str
    kind: str
    why: str
    output: str
    instance: str
    since: datetime
    roots: list[JobTicksView]
    root_jobs: int
    root_ticks: int
    blocks: list[JobTicksView]
    blocked_jobs: int
    blocked_ticks: int
    deadlines: list[DeadlineView]
    deadline_count: int
    changed_jobs: int
    replay: str | None
    repairable: bool
    repair_options: list[str]
    command: str
    advice: list[str]
    hook: str = ""
    step: str = ""
    narrowed: bool = False
    dismissed_inputs: list[JobTicksView] = []
    data: DataDays | None = None
    tables: list[str] = []
    table_count: int = 0
    models: list[ProblemModelView] = []
    ready_readers: list[str] = []
    counted_ticks: int = 0
    command_advice: list[str] = []
    first_command: str = ""
    command_project: str | None = None
    names_ticks: bool = False
    exclusion: str = ""
    dismiss_command: str = ""
    exception: str = ""
    remedy: SuggestedCommand | None = None
    grouped_roots: list[JobGroup] = []
    grouped_blocks: list[JobGroup] = []
    why_text: str = ""
    until: datetime
    until_data: DataDays | None = None
    instances_differ: bool = False
    grouped_root_jobs: int = 0


class StaleGroupView(msgspec.Struct, frozen=True, kw_only=True):
    """The ticks that are stale because one job ran again, was marked as failed or has a new revision. `ticks` is cut.

    - `command`: repairs the ticks of the selected jobs, their stale upstream ticks, and the root's marked ticks.
    - `narrowed`: the group has other jobs too, and `command` need not repair them.
    - `advice`: what to know before typing `command`.
    - `revision`: the job's revision, if an earlier revision has written some of its ticks. Otherwise null.
    - `tables`: the first of the `table_count` tables that the stale jobs write. Of a dbt job's models, only those below
      a changed table count.
    - `data`: the first and the last stale day. A job that rebuilds all its data counts only if no other is stale.
    - `lookback`: the job's own ticks are stale because its `lookback` loads them again.
    - `forgotten_key`: the job's own ticks are stale because they read a partition key that was later forgotten.
    - `failed_run`: they are stale because a manual run for their window failed or was cancelled after its task began.
    - `counted_ticks`: its share of the report's `stale_ticks`. A tick with several causes counts for the first.
    - `first_command`, `command_project`: as in `ProblemGroupView`.
    - `remedy`: `command` in structured form.
    - `automatic_advice`: the part of `advice` that says that prime may repair the ticks by itself.
    - `revised_jobs`: the first of the `revised_job_count` jobs whose new revision is the cause. Only an entry of
      `grouped_stale` has several. Its `job` and `revision` are then those of the first.
    - `grouped_roots`, `grouped_jobs`: the changed and the stale jobs, grouped as in `ProblemGroupView`.
    """

    id: str
    project: str
    namespace: str
    job: str
    ticks: list[JobTicksView]
    stale_jobs: int
    stale_ticks: int
    command: str
    narrowed: bool = False
    advice: list[str] = []
    revision: int | None = None
    data: DataDays | None = None
    lookback: bool = False
    forgotten_key: bool = False
    failed_run: bool = False
    counted_ticks: int = 0
    tables: list[str] = []
    table_count: int = 0
    first_command: str = ""
    command_project: str | None = None
    remedy: SuggestedCommand | None = None
    automatic_advice: list[str] = []
    revised_jobs: list[str] = []
    revised_job_count: int = 0
    grouped_roots: list[JobGroup] = []
    grouped_jobs: list[JobGroup] = []


class FailedCallbackView(msgspec.Struct, frozen=True, kw_only=True):
    """The newest call of a DAG's callback, which has failed and was not dismissed. Its run keeps its state.

    - `callback`: `on_success_callback` or `on_failure_callback`.
    - `output`: the last line of the log of the hook `instance`. `command` shows all of it.
    - `exception`, `why_text`: as in `ProblemGroupView`.
    """

    project: str
    namespace: str
    job: str
    run: str
    callback: str
    failed_at: datetime
    instance: str
    why: str
    output: str
    command: str
    exception: str = ""
    why_text: str = ""


class FailedEventView(msgspec.Struct, frozen=True, kw_only=True):
    """The failed run of an event, which was neither retried nor dismissed.

    - `event`: names the event, by its key.
    - `instance`, `why`, `why_text`, `output`, `exception`: as in `ProblemGroupView`.
    - `command`: what to type to retry it.
    - `later_run`: for a file, a later run that succeeded for the same path, so that a retry may load it twice. Only the
      job's latest 1,000 successful event runs are searched. Otherwise null.
    - `partition_key`: as in `RunView`.
    """

    project: str
    namespace: str
    job: str
    run: str
    received_at: datetime
    event: str
    instance: str
    why: str
    output: str
    command: str
    exception: str = ""
    why_text: str = ""
    later_run: str | None = None
    partition_key: str | None = None


class FailingJobView(msgspec.Struct, frozen=True, kw_only=True):
    """A continuous job or watcher whose latest run failed, or a job that cannot start.

    - `watcher_of`: the job whose events it reads, if it is a watcher.
    - `failures`: how many runs have failed since the last success. `run`: the last of them; null if it cannot start.
    - `disabled`: `disable_after` has stopped it.
    - `why`: the cause, for people. `output`, `exception`: as in `ProblemGroupView`.
    - `command`: shows more.
    - `stuck_run`: the active run that has kept later runs from starting for 12 hours, if that is the cause.
    - `held_run`: the run whose held changes keep the job from starting, if that is the cause. `why` says what to do.
    """

    project: str
    namespace: str
    job: str
    watcher_of: str | None
    since: datetime
    failures: int
    disabled: bool
    run: str | None
    why: str
    command: str
    output: str = ""
    exception: str = ""
    stuck_run: str | None = None
    held_run: str | None = None


class OutdatedModelView(msgspec.Struct, frozen=True, kw_only=True):
    """An incremental dbt model that may differ from a full build.

    - `first`, `last`: the days that it may lack; null = all.
    - `refreshable`: false if prime must not refresh it, or an out-of-date model above it.
    - `readers`: at most 100 jobs (`project/job`) that read it or a table below it, also through builds.
    - `command`: the repair that refreshes it, or else the dismissal of the model that prime must not refresh.
    - `remedy`: `command` in structured form.
    - `refresh_command`: with dbt 2, the run that refreshes it, which makes the dismissal unnecessary. Otherwise "".
    """

    project: str
    namespace: str
    job: str
    id: str
    table: str
    cause: OutdatedCause
    first: date | None
    last: date | None
    refreshable: bool
    readers: list[str]
    command: str
    remedy: SuggestedCommand | None = None
    refresh_command: str = ""


class DoubtfulTickView(msgspec.Struct, frozen=True, kw_only=True):
    """A successful tick that has written far fewer rows than usual. It blocks nothing.

    - `table`, `rows`: the table that lacks the largest share of its rows, and how many it got.
    - `usual`: its lowest count at the same time of the last four weeks. `why`: these facts in words.
    - `command`: loads `day` again. They are "" and null for a job with state, which no backfill runs again.
    - `advice`: what to know before typing `command`.
    - `dismiss_command`: accepts the count.
    - `remedy`: `command` in structured form.
    """

    project: str
    namespace: str
    job: str
    scheduled_at: datetime
    data: DataDays | None
    table: str
    rows: int
    usual: int
    why: str
    day: date | None
    command: str
    advice: list[str]
    dismiss_command: str
    remedy: SuggestedCommand | None = None
    members: list[str] = []


class GapView(msgspec.Struct, frozen=True, kw_only=True):
    """A period that no run has covered, from `start` to just before `end`."""

    start: datetime
    end: datetime


class UncoveredView(msgspec.Struct, frozen=True, kw_only=True):
    """The gaps of one job that have one cause. A gap is time that no tick's window covers. It blocks nothing.

    - `cause`: `disabled`, `overlap`, `earlier`, `changed` or `schedule`. `why`: the same in words.
    - `gaps`: the newest 100 of the `gap_count` gaps, oldest first. `data`: the days from the first gap to the last.
    - `zone`: the time zone on whose clock these days begin.
    - `readers`: at most 100 of the caller's jobs below it (`project/job`) with a successful tick whose window overlaps
      a gap. A job that rebuilds all its data counts once it has succeeded after the first gap began.
    - `command`: loads the gaps; "" if the schedule must be corrected first. `advice`: what to know before that.
    - `dismiss_command`: accepts the gaps.
    - `remedy`: `command` in structured form.

    For a job of another team, `why` names its owner, and both commands are "".
    """

    project: str
    namespace: str
    job: str
    cause: str
    why: str
    gaps: list[GapView]
    gap_count: int
    zone: str
    data: DataDays
    readers: list[str]
    command: str
    advice: list[str]
    dismiss_command: str
    remedy: SuggestedCommand | None = None
    members: list[str] = []


class DeadlockView(msgspec.Struct, frozen=True, kw_only=True):
    """The tasks of a namespace whose child runs cannot start, because waiting tasks hold their memory or pool slots.

    `jobs` lists the parents and children as `project/job`, and `run` is the oldest child that cannot start.
    """

    project: str
    namespace: str
    jobs: list[str]
    run: str
    why: str
    advice: list[str]


class UndeliveredAlertView(msgspec.Struct, frozen=True, kw_only=True):
    """The alerts of a job that have not reached one endpoint.

    - `since`: the time of the oldest. `error`: why the newest was not delivered.
    - `is_abandoned`: prime has stopped trying to deliver at least one of them.
    - `events`: the IDs of the oldest, which `command` sends again.
    """

    project: str
    namespace: str
    job: str
    endpoint: str
    count: int
    since: datetime
    error: str
    is_abandoned: bool
    events: list[str]
    command: str


class FindingView(msgspec.Struct, frozen=True, kw_only=True):
    """A kind of problem that a report lists.

    - `kind`: its key in `counts`, or `notes`.
    - `count`: as in `counts`. It is 0 if only other jobs are affected, such as the stale readers of a selected job.
    - `words`: the count in words, "" for 0. `verdict`: a sentence for a headline.
    - `fails_check`: `prime problems --check` fails because of it.
    - `left_out`: how many of its entries the limit has cut off.
    """

    kind: str
    count: int
    words: str
    verdict: str
    fails_check: bool
    left_out: int


class ProblemReport(msgspec.Struct, frozen=True, kw_only=True):
    """What is wrong.

    - `open_ticks`, `open_jobs`, `stale_ticks`, `stale_jobs`: of the selected jobs.
    - `grouped_open_jobs`, `grouped_stale_jobs`: those numbers of jobs if each family counts once, as headlines do.
    - `problems`, `stale`: the groups that concern these jobs, the most urgent first, each as a whole. `problem_count`
      and `stale_count` are their numbers before the limit.
    - `grouped_stale`: `stale` with one entry per deployment of revisions, or per family; empty if nothing merges.
      `grouped_stale_count` is the number of these entries before the limit.
    - `grouped_doubtful`, `grouped_uncovered`: likewise, with one entry for a family's keys that share the same days.
      Its `job` is the family, `members` lists the jobs, and its figures are those of the first.
    - `unread`: failed ticks whose cause is still being read. Their groups can change; ask again.
    - `index`: the log index that the report includes.
    - `notes`: about lost or silent agents for which runs of the selected jobs wait, missing or not, and about
      selected jobs that get no more runs because the job that they run after is gone.
    - `failed_events`: the newest of the `failed_event_count` failed runs of events of the selected jobs.
    - `failed_event_jobs`: the jobs of all those runs, as `project/job`.
    - `failing_jobs`: the first of the `failing_job_count` selected jobs and watchers that are not working.
    - `failed_callbacks`: the newest of the `failed_callback_count` failed callbacks of the selected DAGs, on any day.
    - `undelivered_alerts`: the newest of the `undelivered_alert_count` entries of the selected jobs, on any day.
    - `ending_schedules`: the first of the `ending_schedule_count` selected jobs whose list of times ends.
    - `deadlocks`: those that involve the selected jobs, on any day.
    - `exposed_keys`: names the agents whose tasks can read their keys, unless jobs or days are selected.
    - `asking_runs`: how many runs of the selected jobs are waiting for approval, on any day. That is no problem.
    - `doubtful_ticks`: the newest of the `doubtful_tick_count` doubtful ticks of the selected jobs.
    - `outdated_models`: of the `outdated_model_count` that the selected jobs build or read, at most 50 for each job.
    - `uncovered`: the first of the `uncovered_count` entries about gaps that the selected jobs have or have read.
    - `counts`: a number for each kind. `missing`, `stale` and `doubtful` count ticks. `uncovered`, `outdated_models`,
      `failed_events`, `failing_jobs`, `failed_callbacks`, `undelivered_alerts`, `deadlocks` and `ending_schedules`
      count the entries of these lists, before the limit. `exposed_keys` counts agents.
    - `findings`: the kinds that are listed, the most urgent first. If it is empty, nothing is wrong.
    - `offers_repair_all`: several problems are listed, and a repair with `all` can mend some of them.
    """

    open_ticks: int
    open_jobs: int
    stale_ticks: int
    problems: list[ProblemGroupView]
    problem_count: int
    stale: list[StaleGroupView]
    stale_count: int
    unread: int
    index: int
    notes: list[str] = []
    failed_events: list[FailedEventView] = []
    failed_event_count: int = 0
    failed_callbacks: list[FailedCallbackView] = []
    failed_callback_count: int = 0
    undelivered_alerts: list[UndeliveredAlertView] = []
    undelivered_alert_count: int = 0
    ending_schedules: list[EndingScheduleView] = []
    ending_schedule_count: int = 0
    exposed_keys: str = ""
    asking_runs: int = 0
    doubtful_ticks: list[DoubtfulTickView] = []
    doubtful_tick_count: int = 0
    outdated_models: list[OutdatedModelView] = []
    outdated_model_count: int = 0
    uncovered: list[UncoveredView] = []
    uncovered_count: int = 0
    counts: dict[str, int] = {}
    findings: list[FindingView] = []
    offers_repair_all: bool = False
    stale_jobs: int = 0
    grouped_stale: list[StaleGroupView] = []
    grouped_stale_count: int = 0
    grouped_doubtful: list[DoubtfulTickView] = []
    grouped_uncovered: list[UncoveredView] = []
    deadlocks: list[DeadlockView] = []
    failing_jobs: list[FailingJobView] = []
    failing_job_count: int = 0
    failed_event_jobs: list[str] = []
    grouped_open_jobs: int = 0
    grouped_stale_jobs: int = 0


class RootCauseView(msgspec.Struct, frozen=True, kw_only=True):
    """A tick at the top of what a run waits for, or has ended for.

    - `problem`: the id of its group, if it has one.
    - `hook`, `step`: the hook or the step that has failed, "" if none has.
    - `advice`: what to know before typing `command`.
    - `output`, `exception`, `first_command`, `names_ticks`, `why_text`: as in `ProblemGroupView`.
    """

    ticks: JobTicksView
    why: str
    output: str
    problem: str | None
    command: str
    hook: str = ""
    step: str = ""
    advice: list[str] = []
    first_command: str = ""
    names_ticks: bool = False
    exception: str = ""
    why_text: str = ""


class OutlookView(msgspec.Struct, frozen=True, kw_only=True):
    """Where the trouble of a run begins, and when it will probably end.

    - `roots`: at most 5 of `root_count`. A run that has failed is its own root while its tick is missing. A stale tick
      is its own root too, once for each job whose data has changed.
    - `expected_end`, `if_repaired`: as in `JobTicksView`. Null for a run that has ended.
    - `other_open_ticks`: for a successful run, the missing ticks of its job. Null if there are none.
    """

    roots: list[RootCauseView]
    root_count: int
    expected_end: datetime | None
    if_repaired: bool
    other_open_ticks: JobTicksView | None = None


def ticks_view(table: Table, ranges: Iterable[Ticks], kind: str, days: JobWindows) -> JobTicksView:
    """Return ranges of one job as one entry."""
    found = list(ranges)
    last = max(found, key=lambda ticks: ticks.last_ms)
    project, job = last.key
    first_ms = min(ticks.first_ms for ticks in found)
    return JobTicksView(
        project=project,
        namespace=namespace_of(table, (project, job)),
        job=job,
        first=moment(first_ms),
        last=moment(last.last_ms),
        count=sum(ticks.count for ticks in found),
        kind=kind,
        state=last.state,
        data=days.of(last.path, first_ms, last.last_ms),
    )
