"""The wiring of the engine's use cases (`service/`) and of data tracking (`days/`) into one object."""

from __future__ import annotations

from functools import partial

from agent.days.alerts.alert_causes import AlertCauses
from agent.days.alerts.problem_alerts import ProblemAlerts
from agent.days.alerts.stale_alerts import StaleAlerts
from agent.days.board.day_grid import DayGrids
from agent.days.board.job_board import JobBoard
from agent.days.board.job_grid import JobGrids
from agent.days.board.job_search import JobSearch
from agent.days.board.overview import Overviews
from agent.days.board.replay_grid import ReplayGrids
from agent.days.findings import Findings, Sources
from agent.days.problem_counts import ProblemCounts
from agent.days.problems.dismissing import Dismissing
from agent.days.problems.failed_callbacks import FailedCallbacks
from agent.days.problems.failed_events import FailedEvents
from agent.days.problems.outlooks import Outlooks
from agent.days.problems.problems import Problems
from agent.days.problems.rerun_notes import RerunNotes
from agent.days.repair.automatic import AutomaticRepairs
from agent.days.repair.repairs import Repairs
from agent.days.repair.retries import Retries
from agent.days.stale.stale_ticks import StaleTicks
from agent.days.tables.affected import affected_by, stale_tables
from agent.days.tables.doubts import Doubts
from agent.days.tables.outdated_models import OutdatedModels
from agent.days.tables.shared import Shared
from agent.days.tables.tables import Tables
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
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.graph import Graphs
from agent.service.jobs.job_applier import JobApplier
from agent.service.jobs.job_plans import JobPlans
from agent.service.jobs.partitions.sets import PartitionSets
from agent.service.jobs.schedules import Schedules
from agent.service.notifications import Notifications
from agent.service.pipelines import Pipelines
from agent.service.pools import Pools
from agent.service.queries import Queries
from agent.service.replays.replays import Replays
from agent.service.run_specs import RunSpecs
from agent.service.states import States
from agent.service.submit.runs import Runs
from agent.service.submit.scheduled_runs import ScheduledRuns
from agent.service.submit.tick_alerts import TickAlerts
from agent.service.submit.webhooks import Webhooks
from agent.service.tests import Tests


class Service:
    """The use cases of one agent."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.agents = Agents(context)
        self.tokens = Tokens(context)
        self.sessions = Sessions(context)
        self.sign_on = SignOn(context, self.sessions)
        self.pools = Pools(context)
        self.tests = Tests(context)
        self.notifications = Notifications(context)
        self.catalog = Catalog(context)
        self.applier = JobApplier(context, self.catalog)
        self.partition_sets = PartitionSets(context, self.catalog)
        self.states = States(context, self.catalog)
        self.access = AccessFiles(context, self.catalog)
        self.job_plans = JobPlans(context, self.catalog)
        self.codes = CodeRecords(context, self.catalog)
        self.stale = StaleTicks(context, self.catalog)
        self.queries = Queries(context)
        of_tables = Shared(context, self.catalog)
        self.problems = Problems(
            context, self.catalog, self.stale, partial(affected_by, of_tables), partial(stale_tables, of_tables)
        )
        self.data_days = self.problems.data_days
        self.gaps = self.problems.gaps
        self.runs = Runs(context, self.catalog, self.queries)
        self.dags = Dags(context, self.catalog)
        self.dag_runs = DagRuns(context, self.catalog, self.dags, self.queries, self.runs)
        self.run_actions = RunActions(context, self.queries)
        self.approvals = Approvals(context, self.queries, self.data_days)
        self.webhooks = Webhooks(context, self.catalog, self.runs)
        self.failed_callbacks = FailedCallbacks(context, self.queries, self.run_actions, self.problems.endings)
        self.failed_events = FailedEvents(context, self.queries, self.run_actions, self.problems.endings)
        self.repairs = Repairs(context, self.catalog, self.queries, self.runs, self.problems, self.stale)
        self.automatic_repairs = AutomaticRepairs(context, self.repairs, self.stale)
        self.retries = Retries(context, self.catalog, self.queries, self.runs, self.repairs)
        self.dismissals = Dismissals(context)
        self.run_plans = RunPlans(context, self.queries)
        self.run_specs = RunSpecs(context, self.catalog, self.queries, self.runs)
        self.period_clears = PeriodClears(context, self.catalog, self.queries)
        self.graph = Graphs(context)
        self.pipelines = Pipelines(context, self.catalog, self.queries, self.runs)
        self.replays = Replays(context, self.catalog, self.runs)
        self.scheduled_runs = ScheduledRuns(context, self.catalog, self.runs)
        self.tick_alerts = TickAlerts(context, self.catalog, self.runs)
        self.schedules = Schedules(context, self.catalog, self.queries)
        self.day_grids = DayGrids(context, self.catalog, self.graph, self.problems, of_tables.ledgers)
        self.tables = Tables(context, self.catalog, self.problems, of_tables)
        self.outdated_models = OutdatedModels(context, self.catalog, self.problems, of_tables.ledgers)
        self.doubts = Doubts(context, self.catalog, of_tables.runs)
        sources = Sources(
            context, self.problems, self.failed_events, self.failed_callbacks, self.outdated_models, self.doubts
        )
        self.findings = Findings(sources)
        self.problem_counts = ProblemCounts(context, self.findings)
        self.stale_alerts = StaleAlerts(sources, self.catalog, self.tick_alerts, self.automatic_repairs)
        self.outlooks = Outlooks(self.problems)
        self.alert_causes = AlertCauses(context, self.queries, self.problems, self.outlooks, of_tables.failed)
        self.problem_alerts = ProblemAlerts(context, self.catalog, self.problems, self.tick_alerts, self.doubts)
        self.rerun_notes = RerunNotes(context, self.run_specs, self.outlooks, self.problems)
        self.dismissing = Dismissing(
            self.catalog, self.problems, self.dismissals, self.stale, self.failed_events, self.failed_callbacks
        )
        self.board = JobBoard(context, self.problems)
        self.replay_grids = ReplayGrids(context, self.replays)
        self.job_grids = JobGrids(context, self.catalog, self.queries)
        self.job_search = JobSearch(context, self.board, self.catalog, self.data_days)
        self.overviews = Overviews(context, self.board, self.queries, self.problems)
