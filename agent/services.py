"""The wiring of the engine's use cases (`service/`) and of data tracking (`days/`) into one object."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from agent.service.access.access_files import AccessFiles
from agent.service.actions.dismissals import Dismissals
from agent.service.actions.period_clears import PeriodClears
from agent.service.actions.run_actions import RunActions
from agent.service.actions.run_plans import RunPlans
from agent.service.agents import Agents
from agent.service.approvals.approvals import Approvals
from agent.service.auth.sessions import Sessions
from agent.service.auth.sign_on import SignOn
from agent.service.auth.tokens import Tokens
from agent.service.code_records import CodeRecords
from agent.service.context import Context
from agent.service.dags.dag_runs import DagRuns
from agent.service.dags.dags import Dags
from agent.service.dags.deadlines import Deadlines
from agent.service.dags.external_assets import ExternalAssets
from agent.service.dags.publishers import Publishers
from agent.service.data_days import DataDayFinder
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.graph import Graphs
from agent.service.jobs.job_applier import JobApplier
from agent.service.jobs.job_plans import JobPlans
from agent.service.jobs.partitions.sets import PartitionSets
from agent.service.jobs.plain_projects import PlainProjects
from agent.service.jobs.rollbacks import Rollbacks
from agent.service.jobs.schedules import Schedules
from agent.service.kept_files import KeptFiles
from agent.service.notifications import Notifications
from agent.service.pipelines import Pipelines
from agent.service.pools import Pools
from agent.service.queries import Queries
from agent.service.replays.replays import Replays
from agent.service.run_labels import RunLabels
from agent.service.run_specs import RunSpecs
from agent.service.states import States
from agent.service.submit.runs import Runs
from agent.service.submit.scheduled_runs import ScheduledRuns
from agent.service.submit.tick_alerts import TickAlerts
from agent.service.submit.triggered_runs import TriggeredRuns
from agent.service.submit.webhooks import Webhooks
from agent.service.tests import Tests
from agent.service.watchers.requests import Watchers
from agent.service.watchers.status import WatcherStatus


class Service:
    """The use cases of one agent.

    Data tracking is an eighth of an agent's imports, and a private agent rarely needs it. So its use cases are added
    on first use. Call `load_tracking` before using them, which keeps those imports off the event loop.
    """

    has_tracking = False

    def __init__(self, context: Context) -> None:
        self.context = context
        self._awaiting_tracking: list[Callable[[], None]] = []
        self.agents = Agents(context)
        self.tokens = Tokens(context)
        self.sessions = Sessions(context)
        self.sign_on = SignOn(context, self.sessions)
        self.pools = Pools(context)
        self.tests = Tests(context)
        self.notifications = Notifications(context)
        self.catalog = Catalog(context)
        self.queries = Queries(context)
        self.applier = JobApplier(context, self.catalog, self.queries)
        self.rollbacks = Rollbacks(self.applier)
        self.partition_sets = PartitionSets(context, self.catalog)
        self.states = States(context, self.catalog)
        self.kept_files = KeptFiles(context, self.catalog)
        self.access = AccessFiles(context, self.catalog)
        self.job_plans = JobPlans(context, self.catalog)
        self.codes = CodeRecords(context, self.catalog)
        self.data_days = DataDayFinder(context, self.catalog)
        self.plain_projects = PlainProjects(self.catalog)
        self.run_labels = RunLabels(context)
        self.runs = Runs(context, self.catalog, self.queries)
        self.dags = Dags(context, self.catalog)
        self.dag_runs = DagRuns(context, self.catalog, self.dags, self.queries, self.runs)
        self.external_assets = ExternalAssets(context, self.catalog, self.dags, self.runs)
        self.dag_deadlines = Deadlines(context, self.dags, self.dag_runs, self.queries, self.runs)
        self.run_actions = RunActions(context, self.queries)
        self.approvals = Approvals(context, self.queries, self.data_days)
        self.webhooks = Webhooks(context, self.catalog, self.runs)
        self.watchers = Watchers(context, self.catalog, self.queries, self.runs, self.run_actions)
        self.watcher_status = WatcherStatus(context, self.catalog, self.queries)
        self.dismissals = Dismissals(context)
        self.run_plans = RunPlans(context, self.queries)
        self.run_specs = RunSpecs(context, self.catalog, self.queries, self.runs)
        self.period_clears = PeriodClears(context, self.catalog, self.queries)
        self.graph = Graphs(context)
        self.pipelines = Pipelines(context, self.catalog, self.queries, self.runs)
        self.replays = Replays(context, self.catalog, self.runs)
        self.scheduled_runs = ScheduledRuns(context, self.catalog, self.runs)
        self.triggered_runs = TriggeredRuns(context, self.catalog, self.queries, self.runs)
        self.tick_alerts = TickAlerts(context, self.catalog, self.runs)
        self.schedules = Schedules(context, self.catalog, self.queries)
        self.publishers = Publishers(context, self.catalog, self.dags, self.schedules, self.applier)

    async def load_tracking(self) -> None:
        """Add the use cases of data tracking, unless they exist. Their modules are imported in a thread."""
        if not self.has_tracking:
            await asyncio.to_thread(import_module, "agent.days.parts")
            self.add_tracking()

    def when_tracking(self, callback: Callable[[], None]) -> None:
        """Call a function as soon as the use cases of data tracking exist, which may be immediately."""
        if self.has_tracking:
            callback()
        else:
            self._awaiting_tracking.append(callback)

    if not TYPE_CHECKING:  # type checkers must still find misspelt attributes

        def __getattr__(self, name: str) -> object:
            """Add data tracking on the spot for a caller that has not loaded it."""
            self.add_tracking()
            return object.__getattribute__(self, name)

    def add_tracking(self) -> None:
        """Add the use cases of data tracking, unless they exist. It blocks while their modules are imported."""
        if self.has_tracking:
            return
        from agent.days import parts

        self.has_tracking = True
        context = self.context
        self.stale = parts.StaleTicks(context, self.catalog)
        of_tables = parts.Shared(context, self.catalog)
        affected_by = partial(parts.affected_by, of_tables)
        stale_tables = partial(parts.stale_tables, of_tables)
        self.problems = parts.Problems(context, self.catalog, self.stale, affected_by, stale_tables)
        self.gaps = self.problems.gaps
        self.failed_callbacks = parts.FailedCallbacks(context, self.queries, self.run_actions, self.problems.endings)
        self.failed_events = parts.FailedEvents(
            context, self.queries, self.run_actions, self.problems.endings, self.run_labels
        )
        self.repairs = parts.Repairs(context, self.catalog, self.queries, self.runs, self.problems, self.stale)
        self.automatic_repairs = parts.AutomaticRepairs(context, self.repairs, self.stale)
        self.retries = parts.Retries(context, self.catalog, self.queries, self.runs, self.repairs)
        self.day_grids = parts.DayGrids(context, self.catalog, self.graph, self.problems, of_tables.ledgers)
        self.tables = parts.Tables(context, self.catalog, self.problems, of_tables)
        self.outdated_models = parts.OutdatedModels(context, self.catalog, self.problems, of_tables.ledgers)
        self.doubts = parts.Doubts(context, self.catalog, of_tables.runs)
        sources = parts.Sources(
            context, self.problems, self.failed_events, self.failed_callbacks, self.outdated_models, self.doubts
        )
        self.findings = parts.Findings(sources)
        self.problem_counts = parts.ProblemCounts(context, self.findings)
        self.stale_alerts = parts.StaleAlerts(sources, self.catalog, self.tick_alerts, self.automatic_repairs)
        self.outlooks = parts.Outlooks(self.problems)
        self.alert_causes = parts.AlertCauses(
            context, self.queries, self.problems, self.outlooks, of_tables.failed, self.run_labels
        )
        self.problem_alerts = parts.ProblemAlerts(sources, self.catalog, self.tick_alerts)
        self.rerun_notes = parts.RerunNotes(context, self.run_specs, self.outlooks, self.problems)
        self.dismissing = parts.Dismissing(
            self.catalog, self.problems, self.dismissals, self.stale, self.failed_events, self.failed_callbacks
        )
        self.board = parts.JobBoard(context, self.problems)
        self.replay_grids = parts.ReplayGrids(context, self.replays)
        self.job_grids = parts.JobGrids(context, self.catalog, self.queries)
        self.job_search = parts.JobSearch(context, self.board, self.catalog, self.data_days)
        self.overviews = parts.Overviews(context, self.board, self.queries, self.problems, self.run_labels)
        for callback in self._awaiting_tracking:
            callback()
