"""The feature level from which each feature is in force (docs/design/cluster.md, "Feature levels").

Code asks `table.rows.level >= levels.FEATURE`. Below that level `apply` must do exactly what the releases of the lower
level do, with the same texts, and must leave the fields that they lack at their defaults.
"""

from __future__ import annotations

from typing import Final

# 0.1.0 and 0.2.0
FIRST: Final = 1

# 0.3.0
RESOURCES: Final = 2  # jobs have the resources that they read and write

# 0.4.0
SCHEDULES: Final = 3  # with `depends_on_past`, deadlines of ticks and the rename of jobs
TASK_KEYS: Final = 3  # sensors, waiting retries, `for_each`, `latest_only`, names and order of hooks
FULL_REPORTS: Final = 3  # the end of an attempt has its items, and its outputs also after a failure
LATE_FAIL_HOOKS: Final = 3  # fail hooks run after the time of their run
REPAIRS: Final = 3  # `retry --latest`, marks and notes of runs, reasons of operators
SET_POOLS: Final = 3
TEST_PROJECTS: Final = 3

# 0.5.0
ITEMS: Final = 4  # a list of items is made again, and alerts and commands treat a task and its items as one
NEVER_TWICE: Final = 4  # lost work with `on_agent_lost: wait`, and replaced runs, do not run again
SENSORS_YIELD: Final = 4  # a run that waits for a command blocks no earlier run of its job
TABLE_NAMES: Final = 4  # resources are compared by the rules of their dialect
ALERT_DETAILS: Final = 4  # notifications have exit code and item, and none is about a deadline before the apply
LONG_INTEGERS: Final = 4  # the default of an `integer` param may exceed 64 bits
GIVEN_RESULTS: Final = 4  # tests give results to single items, and limit the tries of a command

# 0.6.0
TICK_RECORDS: Final = 5  # each job has a record of its ticks, and keeps it and its runs through a rename
OPEN_TICKS: Final = 5  # `needs_ticks`, dismissed and stale ticks, and marking a successful run as failed
TICK_REPAIRS: Final = 5  # `prime repair`

# 0.7.0
FILES: Final = 6  # the key `files`, and the plugins that ship with prime
WORKSPACES: Final = 6  # `behavior.workspace`
HOOK_RETRIES: Final = 6  # `hooks[].retry`
PULL_POLICY: Final = 6  # a job's own pull policy
RENAMED_GATES: Final = 6  # a run that was prepared before a rename waits for the new name
RERUNS_WAKE: Final = 6  # a gate is judged when an awaited tick runs again
WHOLE_REPAIRS: Final = 6  # a repair waits for indirect inputs, and neither `overlap` nor `after` stops its runs
CONTINUED_WORK: Final = 6  # an attempt that continues an earlier attempt counts as having read its inputs
MARKED_TESTS: Final = 6  # marking the ended run of a test sends no notification

# 0.8.0
PATIENT_GATES: Final = 7  # a run that waits for a repair does not time out
PASSED_FOLLOWERS: Final = 7  # a follower's tick that a repair has passed is missed, and one with a run stays
ORDERED_REPAIRS: Final = 7  # a repair decides no tick while its own run of an awaited tick waits
FOLLOWED_ONCE: Final = 7  # a follower's replayed tick gets no second scheduled run after the first is forgotten
CHANGED_INPUTS: Final = 7  # a run at work remembers that an awaited tick has changed
UNEXAMINED_INPUTS: Final = 7  # a repair sees the change of an input whose run is forgotten
POD_TEMPLATES: Final = 7  # `metadata.kubernetes.pod_template`
PAUSE: Final = 7  # `restore --paused` and `cluster resume`
CLOCKS: Final = 7  # `prime cluster clock --accept`, and impossible times in the reports of workers are replaced
ASSUMED_LOSS: Final = 7  # an operator declares an agent lost before its lease has ended

# 0.9.0
SPARED_RUNS: Final = 8  # the table keeps the runs that rules need, in place of CHANGED_INPUTS and UNEXAMINED_INPUTS
UNFOLLOWED_TICKS: Final = 8  # the tick record tells whether a follower's tick had a scheduled run (FOLLOWED_ONCE)
EPHEMERAL: Final = 8  # agents that never vote, and leave when they are stopped or lost
PACKS: Final = 8  # agents keep small blobs and ended logs in SQLite files
VERDICTS: Final = 8  # a job's row has the result of its checks, so that an apply can skip it while it is unchanged
UNDECIDED_WAKES: Final = 8  # `job apply`, `enable` and `disable` look only at the runs whose gates they can decide
PATIENT_QUEUES: Final = 8  # a run that waits for its job's place does not time out while a repair delays it
AWAITED_RERUNS: Final = 8  # a repair waits for the rerun of a later tick whose success replaces an awaited one
QUIET_CLAIMS: Final = 8  # a repair claims and releases runs in one pass, without deciding their gates again

# 0.10.0
OVERRIDES: Final = 9  # overrides and ad hoc specs are in the audit log; `params.NAME.pattern`
MASKED_LOGS: Final = 9  # the limit `mask_secrets`, which is on in a new cluster
GRANTS: Final = 9  # tokens with grants, the role `operator`, owners of tests, and the holders of jobs' names
ACCESS: Final = 9  # `prime access apply`: issuers, bindings and the policy of namespaces
QUEUED_CLAIMS: Final = 9  # a tick that was due at a repair's start waits for its place, whatever its `overlap` is
ORDERED_PASSES: Final = 9  # a repair passes an overtaken tick only after the work above it
KEPT_FOLLOWERS: Final = 9  # the end of a replay leaves a follower's ticks to the other replays that have them
FOLLOWED_EARLIER: Final = 9  # FOLLOWED_ONCE also holds for a tick from before the follower was applied
AWAITED_SCHEDULES: Final = 9  # a repair waits without a run for the ticks that a schedule has yet to come to
AWAITED_REPAIRS: Final = 9  # neither `on_failure` nor a failed past ends a run while a repair has the awaited tick
STOPPED_WAKES: Final = 9  # gates are judged when the awaited schedule disables itself
PENDING_SUCCESS: Final = 9  # a gate waits for the rerun of a later tick whose success would stand for an awaited one
SESSIONS: Final = 9  # single sign-on

# 0.11.0
ENDING_SCHEDULES: Final = 10  # AWAITED_SCHEDULES also holds with an `end_date`, and not for a deleted job
DELAYED_SCHEDULES: Final = 10  # PATIENT_GATES also holds below a catch-up that waits for a repair
FRESH_INPUTS: Final = 10  # AWAITED_RERUNS also holds for the stale input of a tick without a success
ENDLESS_WAITS: Final = 10  # a repair does not wait behind a run that awaits a tick which nothing will run
LATE_IN_QUEUES: Final = 10  # `start_within` also ends a held run whose command was marked or whose claim has ended
AWAITED_WAITERS: Final = 10  # a repair waits for a waiting run above a tick, even if others have decided its gate

# 0.12.0
ENDED_PERIODS: Final = 11  # gates are judged when a schedule leaves a replaced timetable behind
ENDED_CLAIMS: Final = 11  # gates are judged when a repair is cancelled, not when its last run has stopped
LATE_RUNS: Final = 11  # gates are judged when a replay or a repair gives an awaited tick its first run
PLANNED_RERUNS: Final = 11  # `AWAITED_RERUNS` also holds for a later tick that a replay has yet to run
AWAITED_GAPS: Final = 11  # with `depends_on_past`, a repair waits for the ticks behind a missed or skipped one

# 0.14.0
FOLLOWED_BEFORE: Final = 12  # FOLLOWED_ONCE also holds after another scheduler has had the job for a time
NEW_FOLLOWERS: Final = 12  # a follower's tick from before its apply counts as the tick that it follows
REPLACED_WAITS: Final = 12  # a repair gives up no tick for the waits of a run that it has yet to replace
OLD_WAITS: Final = 12  # an upgrade also dismisses the old ticks whose runs have not ended
OVERTAKING_RUNS: Final = 12  # `AWAITED_RERUNS` also holds for a first run at work whose tick was due at the plan

# 0.16.0
ORDERED_QUEUES: Final = 13  # without `--older`, a repair's run passes held later ticks, and ends if one overtakes it
TRIED_OVERTAKERS: Final = 13  # a later run cancels that of a repair once it has an attempt, not when it begins
KEPT_SKIPS: Final = 13  # a follower's skipped tick stays skipped for gates when its schedule disables itself

# 0.17.0
UNFOLLOWED_PERIODS: Final = 14  # a follower's period ends with the ticks missed that its upstream has not reached

# 0.18.0
RERUNS_IN_LINE: Final = 15  # `AWAITED_RERUNS` does not hold for a run that waits for its past, perhaps for the repair

# 0.19.0
SPANNED_WAITS: Final = 16  # a repair follows a wait for a time that is no tick to the run whose span has that time
ENDED_ITEMS: Final = 16  # a later tick cancels no run of a repair whose items have all ended

# 0.21.0
NEW_OVERTAKERS: Final = 17  # `OVERTAKING_RUNS` also holds for ticks after the plan, until one succeeds or fails
AWAITED_FIRST: Final = 17  # new runs wait for a repair's older ticks that are at work or awaited, then keep order
FRESH_REPAIRS: Final = 17  # `--stale` leaves out a tick whose input stays stale, and may end its waiting run
PATIENT_BACKLOGS: Final = 17  # the runs that a repair needs do not time out behind other work, or for lack of slots

NEWEST: Final = 17  # the highest level that this program understands
