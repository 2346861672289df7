"""Choices of a job file, as the run table stores them."""

from __future__ import annotations

from enum import StrEnum


class TriggerRule(StrEnum):
    """Airflow's trigger rules: which states of the preceding instances let an instance start (`trigger_rules.py`)."""

    ALL_SUCCESS = "all_success"
    ALL_FAILED = "all_failed"
    ALL_DONE = "all_done"
    ALL_DONE_MIN_ONE_SUCCESS = "all_done_min_one_success"
    ALL_DONE_SETUP_SUCCESS = "all_done_setup_success"
    ALL_SKIPPED = "all_skipped"
    ALWAYS = "always"
    NONE_FAILED = "none_failed"
    NONE_FAILED_MIN_ONE_SUCCESS = "none_failed_min_one_success"
    NONE_SKIPPED = "none_skipped"
    ONE_DONE = "one_done"
    ONE_FAILED = "one_failed"
    ONE_SUCCESS = "one_success"


class OnFailure(StrEnum):
    """What a gate does when its rule can no longer be met."""

    # keep waiting: a user may correct it. A run gate gets no new runs by itself, so there it acts as FAIL
    WAIT = "wait"
    FAIL = "fail"  # the run ends as upstream_failed
    SKIP = "skip"  # the run ends as skipped


class WhenDisabled(StrEnum):
    """What a gate makes of a tick that has no run because the schedule of the upstream is disabled."""

    MET = "met"  # it does not wait for it
    WAIT = "wait"  # until a replay runs it, or the schedule after it is enabled


class OnAgentLost(StrEnum):
    """What happens to an attempt whose agent is lost; `lifecycle.lose` implements it."""

    RERUN = "rerun"  # a new attempt at once, which uses up no retry: the work was stopped before the loss was declared
    FAIL = "fail"  # the instance fails, without retry
    # the work runs on and the instance is unknown, until the agent, an operator or the run's time-out ends it
    WAIT = "wait"


class Overlap(StrEnum):
    """What happens to a run when its job already has the maximum number of runs (`concurrency.py`)."""

    ALLOW = "allow"  # it begins anyway
    QUEUE = "queue"  # it waits for a place, behind runs that were accepted before it
    LATEST = "latest"  # it waits too, but a scheduled run gives up its place in the queue to a later tick
    SKIP = "skip"  # it ends at once as skipped
    CANCEL_PREVIOUS = "cancel_previous"  # older runs are cancelled, and it waits until they have ended (P3)
