"""What the rest of the agent uses of data tracking. `Service.load_tracking` imports it all through this module."""

from __future__ import annotations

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
from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.dismissing import Dismissing
from agent.days.problems.failed_callbacks import FailedCallbacks
from agent.days.problems.failed_events import FailedEvents
from agent.days.problems.outlooks import Outlooks
from agent.days.problems.problems import Problems
from agent.days.problems.rerun_notes import RerunNotes
from agent.days.problems.revision_plans import plan_revisions
from agent.days.problems.survey.survey import total
from agent.days.reconciler.headway import Stock
from agent.days.reconciler.reconciler import run_repairs
from agent.days.repair.automatic import AutomaticRepairs
from agent.days.repair.repairs import Repairs
from agent.days.repair.retries import Retries
from agent.days.stale.stale_ticks import StaleTicks
from agent.days.tables.affected import affected_by, stale_tables
from agent.days.tables.doubts import Doubts
from agent.days.tables.outdated_models import OutdatedModels
from agent.days.tables.shared import Shared
from agent.days.tables.tables import Tables

__all__ = [
    "AlertCauses",
    "AutomaticRepairs",
    "DayGrids",
    "Dismissing",
    "Doubts",
    "FailedCallbacks",
    "FailedEvents",
    "Findings",
    "JobBoard",
    "JobGrids",
    "JobSearch",
    "OpenKind",
    "OutdatedModels",
    "Outlooks",
    "Overviews",
    "ProblemAlerts",
    "ProblemCounts",
    "Problems",
    "Repairs",
    "ReplayGrids",
    "RerunNotes",
    "Retries",
    "Shared",
    "Sources",
    "StaleAlerts",
    "StaleTicks",
    "Stock",
    "Tables",
    "affected_by",
    "plan_revisions",
    "run_repairs",
    "stale_tables",
    "total",
]
