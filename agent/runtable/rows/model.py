"""The rows of the run table and the enums in them (ARCHITECTURE.md, "The idea").

Rows are msgspec structs in array form. They have the same form in memory and in a snapshot (`snapshot.py`), and a field
that is added at the end with a default can read old snapshots. Only `apply.py` and the modules it calls change rows. A
`FrozenRow` is replaced. A `Row` is changed in place, and its size must be counted again afterwards (`Table.size`).

Times are milliseconds since the epoch, UTC.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, StrEnum

import msgspec

from agent.enums import OnAgentLost as OnAgentLost
from agent.enums import Overlap as Overlap
from agent.runtable import levels
from agent.runtable.rows import plan_marks
from agent.runtable.rows.access_rows import Access, Policy
from agent.runtable.rows.agent_rows import Agent, Leases, Pause, Removed
from agent.runtable.rows.audit import Audit as Audit
from agent.runtable.rows.base_row import NEVER as NEVER
from agent.runtable.rows.base_row import Count as Count
from agent.runtable.rows.base_row import FrozenRow, Row
from agent.runtable.rows.base_row import Level as Level
from agent.runtable.rows.base_row import Seconds as Seconds
from agent.runtable.rows.base_row import Weight as Weight
from agent.runtable.rows.catalog_rows import Job, JobResources, Plugin, Project, Secret
from agent.runtable.rows.data_hash import DataHash
from agent.runtable.rows.deployment_rows import Deployments
from agent.runtable.rows.gate_rows import FIRST_GATES, GateState
from agent.runtable.rows.gate_rows import Gate as Gate
from agent.runtable.rows.gate_rows import TriggerRule as TriggerRule
from agent.runtable.rows.grant_rows import Token
from agent.runtable.rows.kept_rows import KeptFolder
from agent.runtable.rows.messages import MessageCode
from agent.runtable.rows.notification_rows import Announcement, Endpoint, Event, NotificationRule, Unsent
from agent.runtable.rows.partition_rows import Family, PartitionSet
from agent.runtable.rows.question_rows import Question
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.schedule_rows import Dag, MissedReason, Schedule
from agent.runtable.rows.session_rows import Session
from agent.runtable.rows.state_rows import StoredState
from agent.runtable.rows.tick_rows import TickRecord, TickResult
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.rows.workspace_rows import Workspace


class RunState(StrEnum):
    """The state of a run."""

    QUEUED = "queued"  # accepted; no attempt was assigned yet
    RUNNING = "running"  # at least one attempt was assigned
    SUCCESS = "success"
    FAILED = "failed"
    CANCELLED = "cancelled"
    SKIPPED = "skipped"
    UPSTREAM_FAILED = "upstream_failed"


class InstanceState(StrEnum):
    """The state of an instance. `transitions.py` has the allowed transitions."""

    PENDING = "pending"  # waits for the instances before it
    SCHEDULED = "scheduled"  # may start: waits for a slot, or is assigned and not known to have started
    RUNNING = "running"  # its agent has reported the start
    UP_FOR_RETRY = "up_for_retry"  # failed, and waits for its retry: a row with a deadline (P10)
    UNKNOWN = "unknown"  # its agent is lost, and the work may continue
    SUCCESS = "success"
    FAILED = "failed"
    SKIPPED = "skipped"
    UPSTREAM_FAILED = "upstream_failed"
    CANCELLED = "cancelled"


class AttemptState(StrEnum):
    """The state of an attempt."""

    ASSIGNED = "assigned"
    RUNNING = "running"
    SUCCESS = "success"
    FAILED = "failed"
    CANCELLED = "cancelled"
    SKIPPED = "skipped"  # its exit code means that there was nothing to do, or its `when` is false


class Slot(IntEnum):
    """What an open attempt does with its slot."""

    TAKEN = 0
    LENT = 1  # it only waits, so other work can use the slot
    WANTED = 2  # its wait is over, and it goes on when it has a slot again


class Reason(StrEnum):
    """Why something failed, or was stopped or skipped."""

    EXIT_CODE = "exit_code"
    TIMEOUT = "timeout"
    OOM = "oom"
    AGENT_LOST = "agent_lost"
    QUEUE_TIMEOUT = "queue_timeout"
    EXECUTOR_ERROR = "executor_error"
    IMAGE = "image"
    CANCELLED = "cancelled"
    FENCED = "fenced"
    MARKED = "marked"  # an operator set the result
    BLOCKED = "blocked"  # it could not start: a secret is missing, or something else that only a person can fix
    LATE = "late"  # the run could not start as soon after its tick as its job demands
    WORKSPACE_LOST = "workspace_lost"  # the folder that the instances of the run share is gone, or its agent is
    APPROVAL = "approval"  # it has asked a person, and waits for the decision
    REJECTED = "rejected"  # that person has said no
    CONDITION = "condition"  # it was skipped, because its `when` is false
    INVALID_CONDITION = "invalid_condition"  # its `when` is neither true nor false


class Origin(StrEnum):
    """What created a run."""

    MANUAL = "manual"
    SCHEDULE = "schedule"
    PIPELINE = "pipeline"
    REPLAY = "replay"
    TEST = "test"
    EXTERNAL = "external"  # another scheduler ran it and it was imported (`external_runs.py`)
    EVENT = "event"  # a webhook; the rules treat it as a manual run
    CONTINUOUS = "continuous"  # `@continuous`; like an event's run, it has no tick


class Initiator(StrEnum):
    """What first asked for the work of a run. A repair or retry passes it on to the run that it creates."""

    OTHER = ""  # the run's origin says it all
    BACKFILL = "backfill"  # or a replay
    TASK = "task"


class Past(StrEnum):
    """What the end of a run means for the runs of later ticks that depend on their past (`past.py`)."""

    BY_STATE = ""  # they may start if it succeeded or was skipped
    DONE = "done"  # they may start: its task succeeded or was skipped, although the run did not
    IGNORED = "ignored"  # it does not count: `start_within` or `overlap` ended it
    WAITED = "waited"  # it could not start because of its own past
    REJECTED = "rejected"  # they may not start: it had succeeded, and an operator has marked it as failed


class InstanceKind(StrEnum):
    """The place of an instance in its run."""

    SENSOR = "sensor"  # a dependency that runs a command until it succeeds; comes before all others (`sensors.py`)
    SETUP = "setup"
    PRE = "pre"
    APPROVAL = "approval"  # asks a person before a task starts (`approvals.py`)
    TASK = "task"
    POST = "post"
    FAIL = "fail"
    TEARDOWN = "teardown"


SIDE_KINDS = frozenset({InstanceKind.FAIL, InstanceKind.TEARDOWN})  # their end does not affect the result of their run

RUN_SUCCESSFUL = frozenset({RunState.SUCCESS, RunState.SKIPPED})
RUN_FAILED = frozenset({RunState.FAILED, RunState.UPSTREAM_FAILED})
RUN_UNSUCCESSFUL = RUN_FAILED | {RunState.CANCELLED}
RUN_FINAL = RUN_SUCCESSFUL | RUN_UNSUCCESSFUL
QUEUEING = frozenset({Overlap.QUEUE, Overlap.LATEST})  # a run beyond the limit waits for its place
INSTANCE_SUCCESSFUL = frozenset({InstanceState.SUCCESS, InstanceState.SKIPPED})
INSTANCE_UNSUCCESSFUL = frozenset({InstanceState.FAILED, InstanceState.UPSTREAM_FAILED, InstanceState.CANCELLED})
INSTANCE_FINAL = INSTANCE_SUCCESSFUL | INSTANCE_UNSUCCESSFUL
ATTEMPT_OPEN = frozenset({AttemptState.ASSIGNED, AttemptState.RUNNING})

EARLIER_MAX = 20  # former agents of an attempt that are kept (P12)
MAX_ATTEMPTS = 100  # of one instance: an attempt that keeps killing its agent must not fill the table (P12)
WAITED_KEPT = 5  # attempts of one instance that ended with "not yet": a wait of days must not fill the table (P12)


class RetryRule(FrozenRow, frozen=True):
    """What happens after one exit code.

    Attributes:
        retry: whether the instance is retried at all.
        delay_s: delay before the retry; None = the delay of the policy.
        wait: the exit code means "not yet": the retry uses up none of the policy's.
    """

    exit_code: int
    retry: bool
    delay_s: Seconds | None = None
    wait: bool = False


class RetryPolicy(FrozenRow, frozen=True):
    """How often and when an instance is retried.

    Attributes:
        count: retries after the first try.
        delay_s, max_delay_s: in seconds.
        exponential: whether the delay doubles with each retry (`backoff.py`).
        rules: rules for single exit codes; the first that matches applies.
    """

    count: Count = 0
    delay_s: Seconds = 300.0
    exponential: bool = False
    max_delay_s: Seconds | None = None
    rules: tuple[RetryRule, ...] = ()

    def rule(self, exit_code: int | None) -> RetryRule | None:
        """Return the first rule for an exit code."""
        return next((rule for rule in self.rules if rule.exit_code == exit_code), None)


class SensorPlan(FrozenRow, frozen=True):
    """How a sensor waits.

    Attributes:
        every_ms: from the end of a try to the next one.
        within_ms: how long it waits at most, counted from the time at which it may first run.
        skips: whether its run ends as skipped if that is over, and not as upstream_failed.
        tries_max: of a test: its time counts as over after this many tries; 0 = no limit.
    """

    every_ms: Count
    within_ms: Count
    skips: bool = False
    tries_max: Count = 0


GENERATED = "(prime)"  # as the plugin of an instance that no job describes. No plugin can have this name


class InstancePlan(FrozenRow, frozen=True):
    """What a run does for one instance; fixed when the run is accepted.

    Attributes:
        after: names of the instances that come before it.
        plugin: the plugin's name in the job file. It differs from `name` only if a hook has the same name as the task.
        constraints: (label, value), sorted: the labels that an agent needs to run the instance.
        trigger_rule: evaluated over the states of `after`. Fail hooks have their own rule, see `lifecycle.py`.
        allow_failure: a failure counts as a success for the rest of the run.
        skip_exit_codes: exit codes that end the instance as skipped.
        pool: the project's pool of which an attempt takes `pool_slots`; "" = none.
        priority_weight: among waiting instances the highest weight goes first (`planner.py`).
        sensor: of a sensor: how long it waits, and how often it tries.
        latest_only: it is skipped if a later tick of the job is due.
        at_once: of a task with an instance for each value of a list (`items.py`): how many of them may run at once, 0 =
            any number. None = it has no such list.
        item_of, item: of such an instance: the name of its task, and its value as JSON.
        decides: False = later steps see its failure, but the run and its hooks do not.
        active_max: of a task or an item: it starts only while fewer of these are unfinished and not pending; 0 = any.
        upstream_failed_exit_code: the exit code that ends the instance as upstream_failed.
        is_result: it calls the main function of a job with steps. If it is skipped, so is the run.
        max_active: how many attempts of its step may be open across all runs of the job; 0 = any.
        memory_bytes: the memory that each attempt reserves on its agent.
        discards_steps: whether this teardown hook may remove the steps' output; None counts as False.
        conditional: the worker evaluates its `when` before it starts (`conditions.py`).
        side_steps: of a job's function, the steps in `after` that it does not need. They only serve a warning.
    """

    name: str
    kind: InstanceKind
    plugin: str
    after: tuple[str, ...] = ()
    executor: str = "docker"
    retry: RetryPolicy = RetryPolicy()
    timeout_ms: Count | None = None
    on_agent_lost: OnAgentLost = OnAgentLost.RERUN
    constraints: tuple[tuple[str, str], ...] = ()
    trigger_rule: TriggerRule = TriggerRule.ALL_SUCCESS
    allow_failure: bool = False
    skip_exit_codes: tuple[int, ...] = ()
    pool: str = ""
    pool_slots: Count = 1
    priority_weight: Weight = 1
    sensor: SensorPlan | None = None
    latest_only: bool = False
    at_once: Count | None = None
    item_of: str = ""
    item: str = ""
    decides: bool = True
    active_max: Count = 0
    upstream_failed_exit_code: Count | None = None
    is_result: bool = False
    max_active: int = 0
    memory_bytes: int = 0
    discards_steps: bool | None = None
    conditional: bool = False
    side_steps: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Fill in the fields that earlier releases stored as marks."""
        if self.skip_exit_codes:
            for name, value in plan_marks.decode(self.skip_exit_codes).items():
                msgspec.structs.force_setattr(self, name, value)

    @property
    def in_job(self) -> str:
        """The name under which the job describes it."""
        return self.item_of or self.name

    @property
    def step_limit(self) -> int:
        """The `max_active` that applies to this instance. The instance that lists a step's items is exempt."""
        return self.max_active if self.at_once is None else 0

    @property
    def is_generated(self) -> bool:
        """Whether prime has added it to the run. The worker runs it without a process."""
        return self.plugin == GENERATED

    @property
    def needs_files(self) -> bool:
        """Whether it cannot run without the workspace, if its run has one."""
        return self.sensor is None and self.kind not in SIDE_KINDS and not self.is_generated

    @property
    def rerun(self) -> bool:
        """Whether it is rerun automatically after an unknown outcome. This is the default."""
        return self.on_agent_lost is OnAgentLost.RERUN


class Usage(FrozenRow, frozen=True):
    """What an attempt used. The fields are those of `executors.base.Usage`."""

    cpu_ms: Count
    cpu_source: str
    peak_memory_bytes: Count | None = None
    memory_source: str | None = None


class Attempt(Row):
    """One try of an instance on one agent.

    Attributes:
        seq: the highest sequence number of the agent's journal that was applied. Reports up to it are repetitions.
        stop_wanted: why the work is to be stopped. Set once and never unset; the worker stops the work and reports its
            end.
        counts: whether a failure uses up a retry. That of a lost agent does not.
        unproven: it was closed at a deadline without a report of its end, so its work may continue.
        fenceable: its work ends with the agent's lease. Fixed at assignment, from `Agent.unfenceable`.
        outputs: hash of the blob with its outputs: after a success for later instances, else for the next attempt.
        engine: the engine that runs the work, if another agent can adopt it; "" = none can. Fixed at assignment, from
            `Agent.adoptable`.
        earlier: the agents that had it before the current one, oldest first; at most the last EARLIER_MAX.
        waited: it has found that something is not ready yet. Only the newest WAITED_KEPT of these are kept.
        lends_pool: while it lacks its slot, it holds no slots of its pool either.
        message_code: identifies `message`, if that has a display text (`messages.py`).
    """

    number: int
    agent: str
    epoch: int
    assigned_at_ms: int
    state: AttemptState = AttemptState.ASSIGNED
    seq: int = 0
    stop_wanted: Reason | None = None
    started_at_ms: int | None = None
    finished_at_ms: int | None = None
    exit_code: int | None = None
    reason: Reason | None = None
    message: str = ""
    compiled: str | None = None
    facts: dict[str, str] = {}
    counts: bool = True
    unproven: bool = False
    fenceable: bool = True
    outputs: str | None = None
    engine: str = ""
    earlier: tuple[str, ...] = ()
    waited: bool = False
    slot: Slot = Slot.TAKEN
    lends_pool: bool = False
    usage: Usage | None = None
    message_code: MessageCode | None = None

    @property
    def open(self) -> bool:
        """Whether the work may still exist."""
        return self.state in ATTEMPT_OPEN

    @property
    def blocked(self) -> bool:
        """Whether it never started because something is missing that only a person can fix."""
        return self.reason is Reason.BLOCKED and self.started_at_ms is None

    @property
    def may_have_finished(self) -> bool:
        """Whether its executor cannot tell if it was interrupted or completed its work."""
        return self.facts.get("result") == "unknown"

    @property
    def was_lost_abruptly(self) -> bool:
        """Whether its agent or supervisor died while it ran, without a drain or an orderly shutdown."""
        return self.reason is Reason.AGENT_LOST and self.facts.get("lost") == "abruptly"


class Kept(FrozenRow, frozen=True):
    """The work of an earlier run of the tick, which a repair has not repeated.

    Attributes:
        run_id: the run that has its attempts.
        outputs: as in `Attempt`.
    """

    run_id: str
    outputs: str | None = None


class Instance(Row):
    """The task, one step or one hook of a run.

    Attributes:
        since_ms: when it entered its current state.
        due_ms: the deadline of that state; None = it has none.
        mark: the final state that an operator has chosen, to be set once the running work is stopped.
        attempts: by number, without those that were forgotten (`Attempt.waited`).
        clears: the number of the newest attempt at the last clear by an operator; retries count from there.
        until_ms: of a sensor that waits: when it gives up; 0 = it does not wait.
        items: of a task with an instance for each value of a list: how many there are; None = not known yet.
        relist: of such a task: an instance before it was cleared, so the list is made again when the task next runs.
        items_began_ms: of such a task: when the first item started, since the task's last clear.
        dropped: of an item: its value is no longer in the list. It is kept for its attempts, and decides nothing.
        read_index: in the run of a tick: the log index at which its work began (`stale_ticks.assigned`); 0 = none.
        read_ms: the time of `read_index`; 0 = that was before feature level 22.
        kept: it has its result from an earlier run, until it is cleared. If it has not ended, it continues that work.
        question: the last one that it has asked since its last clear, with the answer.
        message_code: as in `Attempt`.
    """

    plan: InstancePlan
    state: InstanceState = InstanceState.PENDING
    since_ms: int = 0
    due_ms: int | None = None
    reason: Reason | None = None
    message: str = ""
    attempts: list[Attempt] = []
    mark: InstanceState | None = None
    clears: int = 0
    until_ms: Count = 0
    items: Count | None = None
    relist: bool = False
    items_began_ms: int | None = None
    dropped: bool = False
    read_index: Count = 0
    kept: Kept | None = None
    question: Question | None = None
    read_ms: Count = 0
    message_code: MessageCode | None = None

    @property
    def final(self) -> bool:
        """Whether it has ended (P4)."""
        return self.state in INSTANCE_FINAL

    @property
    def last(self) -> Attempt | None:
        """The newest attempt."""
        return self.attempts[-1] if self.attempts else None

    @property
    def number(self) -> int:
        """The number of the newest attempt; 0 = there is none."""
        return self.attempts[-1].number if self.attempts else 0

    @property
    def current(self) -> list[Attempt]:
        """The attempts since the last clear."""
        return [attempt for attempt in self.attempts if attempt.number > self.clears]

    def attempt(self, number: int) -> Attempt | None:
        """Return the attempt with this number, or None if it does not exist or was forgotten."""
        return next((attempt for attempt in self.attempts if attempt.number == number), None)

    @property
    def open_attempt(self) -> Attempt | None:
        """The attempt whose work may still exist; there is at most one (P3)."""
        last = self.last
        return last if last is not None and last.open else None

    @property
    def runs_items(self) -> bool:
        """Whether its items do its work now."""
        return self.state is InstanceState.RUNNING and self.items is not None and self.open_attempt is None

    @property
    def blocked(self) -> bool:
        """Whether its last attempt could not start, and waits until a person has fixed the cause."""
        return self.state is InstanceState.UP_FOR_RETRY and self.attempts[-1].blocked

    @property
    def asks(self) -> bool:
        """Whether it is waiting for approval."""
        return self.question is not None and (self.state, self.reason) == (InstanceState.UP_FOR_RETRY, Reason.APPROVAL)

    @property
    def skipped_by_condition(self) -> bool:
        """Whether its `when` was false."""
        return self.reason is Reason.CONDITION and self.state is InstanceState.SKIPPED

    @property
    def open_question(self) -> Question | None:
        """The question that a person can answer now. That of a test has its answer from the start."""
        question = self.question if self.asks else None
        return question if question is not None and question.answer is None else None

    @property
    def outlives_loss(self) -> bool:
        """Whether the work of its newest attempt may continue after its agent is lost.

        Either its job wants that, or the work cannot be fenced.
        """
        last = self.last
        return self.plan.on_agent_lost is OnAgentLost.WAIT or (last is not None and not last.fenceable)

    @property
    def out_of_reach(self) -> bool:
        """Whether no agent can stop its work, now or soon: its agent is lost, and no other agent can adopt the work."""
        return self.state is InstanceState.UNKNOWN and not self.attempts[-1].engine

    @property
    def outputs(self) -> str | None:
        """The hash of its outputs, while it is succeeded. A clear invalidates them until it has run again."""
        if self.kept is not None and self.final:
            return self.kept.outputs
        last = self.last if self.state is InstanceState.SUCCESS and self.number > self.clears else None
        return last.outputs if last is not None and last.state is AttemptState.SUCCESS else None

    @property
    def left(self) -> str | None:
        """The hash of the outputs that its earlier attempts, or an earlier run, have left for the next one."""
        before = [attempt for attempt in self.current if not attempt.open]
        inherited = None if self.kept is None or self.final else self.kept.outputs
        return before[-1].outputs if before else inherited

    @property
    def unproven(self) -> bool:
        """Whether an attempt since its last clear was closed at a deadline, so that its work may continue."""
        return any(attempt.unproven for attempt in self.current)


class Run(Row):
    """One execution of a job for one scheduled time.

    Attributes:
        bundle: hash of the blob with everything the run needs to be rendered.
        deadline_ms: the end of the run's time, which begins once its gates are open; 0 = it has not begun.
        max_active, overlap: the concurrency limit of its job when it was accepted; 0 = none.
        held: it waits because its job has enough active runs (`concurrency.py`), until `deadline_ms` at most. The run's
            own time has not begun.
        lends: it waits for its dependencies, and earlier and retried runs may use its place (`concurrency.py`). A held
            run that lends waits to get its place back.
        retried: an operator has brought it back after its end.
        gates: what it waits for before any of its instances starts.
        pipeline, replay: the pipeline it belongs to, and the replay that created it; "" = none.
        started_at_ms: when its first work began, counted from its last return if it had ended before.
        teardown_until_ms: until when its teardown, and its fail hooks, may continue after the run's time. None = that
            time is not over; 0 = they end with the rest.
        wants: the notifications it sends.
        missed: places in `wants` of SLAs that need no more watching (`sla.py`).
        alarmed: a failure was notified, and no success since.
        catching_up: its schedule gave it for an older tick than the newest one. Such runs share slots with replays.
        start_within_ms: how long after its tick, or after its gates have opened, its first work may start; None = no
            limit.
        displaced: its `overlap`, or that of a newer run, has ended it.
        repeats: the ended run whose place it has taken, with the job as it was applied then; "" = none.
        unsent: of a test: the notifications that would have been sent.
        alarms: the runs before it in the same place whose failure was notified, and no success since.
        previous_ms: as in `SubmitRun`.
        changes_data: its task has succeeded, or was rejected, since the run last ended (`stale_ticks.py`).
        changed_index: the log index of its last end that changed the data of its tick; 0 = none.
        rejected: an operator has marked all its work as failed, and its task has not run since.
        claimed: the replay of a repair that will replace it. Until then it does not begin; "" = none.
        last_end_index: of a run of a tick: the log index of its last end; 0 = none.
        input_changed: only set by earlier releases: an awaited tick has changed since it began.
        workspace: the folder that its instances share; None = its job wants none.
        pile_max: only the rules of 0.21.0 use it.
        revision: that of its job in its bundle.
        code: the number of the code in its bundle (`ticks/codes.py`).
        kept_code: the number of the code that did its kept work, if that work has other code in its bundle.
        begun_index: the log index of its first attempt, apart from sensors and approvals; 0 = it has had none.
        hashes: with `compare_data`: those of its instances by name, until it ends (`unchanged_runs.py`).
        unchanged: at its last end, it had the hash of its tick's previous run.
        partition: the key of its job, if that is a member of a family.
        batch: the ID of the run that leads its batch, which may be its own; "" = it runs alone (`batches.py`).
        batch_ticks: of a lead, all ticks of its batch in order. The last one is its own.
        initiator: it outlasts the replay and the earlier run from which it is derived.
        rewrites: as in `SubmitRun`.
        file: as in `SubmitRun`.
        reported_ms: of a run from a capture of Airflow, when it started and finished there.
        no_retries: its job was deleted after its work began (`runs/withdrawal.py`).
    """

    id: str
    project: str
    namespace: str
    job: str
    scheduled_at_ms: int
    origin: Origin
    requested_by: str
    via: str
    bundle: str
    created_at_ms: int
    deadline_ms: int
    timeout_ms: int
    queue_timeout_ms: int
    instances: list[Instance]
    state: RunState = RunState.QUEUED
    reason: Reason | None = None
    started_at_ms: int | None = None
    finished_at_ms: int | None = None
    cancelled_by: str | None = None
    audit: list[Audit] = []
    teardown_until_ms: Count | None = None
    max_active: Count = 0
    overlap: Overlap = Overlap.ALLOW
    held: bool = False
    gates: list[Gate] = []
    pipeline: str = ""
    replay: str = ""
    wants: tuple[NotificationRule, ...] = ()
    missed: tuple[Count, ...] = ()
    alarmed: bool = False
    catching_up: bool = False
    start_within_ms: Count | None = None
    displaced: bool = False
    repeats: str = ""
    alarms: tuple[str, ...] = ()
    overtaken: bool = False
    unsent: tuple[Unsent, ...] = ()
    lends: bool = False
    retried: bool = False
    previous_ms: Count | None = None
    changes_data: bool = False
    changed_index: Count = 0
    rejected: bool = False
    claimed: str = ""
    last_end_index: Count = 0
    workspace: Workspace | None = None
    input_changed: bool = False
    pile_max: Count = 0
    revision: Count = 1
    code: Count = 1
    kept_code: Count | None = None
    begun_index: Count = 0
    hashes: dict[str, DataHash] | None = None
    unchanged: bool = False
    partition: str = ""
    batch: str = ""
    batch_ticks: tuple[Count, ...] = ()
    initiator: Initiator = Initiator.OTHER
    rewrites: tuple[tuple[int, int], ...] = ()
    file: str = ""
    reported_ms: tuple[Count, Count] | None = None
    no_retries: bool = False

    @property
    def is_passenger(self) -> bool:
        """Whether the lead of its batch does its work."""
        return bool(self.batch) and self.batch != self.id

    @property
    def first_tick_ms(self) -> int:
        """The oldest tick that its execution loads."""
        return self.batch_ticks[0] if self.batch_ticks else self.scheduled_at_ms

    def instance(self, name: str) -> Instance | None:
        """Return the instance with this name."""
        for place, instance in enumerate(self.instances):
            if instance.plan.name == name:
                return instance
            if instance.items and (item := self._item_in_place(place, name)) is not None:
                return item
        return None

    def _item_in_place(self, task_place: int, name: str) -> Instance | None:
        """Return an item without a search. Items follow their task by number, unless its list has changed."""
        number = name[-4:].rpartition(".")[2]
        place = task_place + 1 + int(number) if number.isdecimal() else task_place
        return next((item for item in self.instances[place : place + 1] if item.plan.name == name), None)

    def items_of(self, task: Instance) -> list[Instance]:
        """Return the items of a task, without the dropped ones."""
        name = task.plan.name
        return [item for item in self.instances if item.plan.item_of == name and not item.dropped]

    @property
    def final(self) -> bool:
        """Whether it has ended (P4)."""
        return self.state in RUN_FINAL

    @property
    def begun(self) -> bool:
        """Whether it is past its gates and not held: its instances can start, and its time runs."""
        return self.deadline_ms > 0 and not self.held

    @property
    def only_waits(self) -> bool:
        """Whether it waits for its dependencies, its past or its place, so that a repair can replace it."""
        return not (
            self.batch or self.begun or self.ending or any(instance.open_attempt for instance in self.instances)
        )

    @property
    def behind(self) -> bool:
        """Whether it waits for its past (`past.py`) or its paused DAG. It has no place among its job's runs then."""
        return bool(self.gates) and self.gates[0].plan.kind in FIRST_GATES and self.gates[0].waits

    @property
    def shut_by(self) -> Gate | None:
        """The gate that ends the run: a failed one before a skipping one."""
        shut = [gate for gate in self.gates if gate.state in {GateState.FAILED, GateState.SKIPPED}]
        return min(shut, key=lambda gate: gate.state is GateState.SKIPPED, default=None)

    @property
    def ending(self) -> bool:
        """Whether it was cancelled or timed out: nothing new starts, and nothing is retried."""
        return self.cancelled_by is not None or self.reason is Reason.TIMEOUT

    @property
    def end_due_ms(self) -> int | None:
        """The deadline that ends its unfinished instances. None = it has passed, or the run's time has not begun."""
        due_ms = self.deadline_ms if self.reason is not Reason.TIMEOUT else self.teardown_until_ms
        return due_ms or None

    @property
    def start_due_ms(self) -> int | None:
        """When the run is too late to start. None = never, or it waits at its gates, or its first work was assigned.

        An attempt that could not start is no work, and sensors are gates here.
        """
        if self.start_within_ms is None or self.claimed or any(gate.waits for gate in self.gates):
            return None
        sensors = [instance for instance in self.instances if instance.plan.sensor is not None]
        attempts = (attempt for instance in self.instances if not instance.plan.sensor for attempt in instance.attempts)
        if not all(sensor.final for sensor in sensors) or not all(attempt.blocked for attempt in attempts):
            return None
        opened_ms = (*(gate.since_ms for gate in self.gates), *(sensor.since_ms for sensor in sensors))
        waited_ms = (since_ms for since_ms in opened_ms if since_ms > self.created_at_ms)
        return max((self.scheduled_at_ms, *waited_ms)) + self.start_within_ms

    def spares(self, instance: Instance) -> bool:
        """Return whether an instance continues while the run is being ended.

        A teardown cleans up after the others. A fail hook reports a run whose time is over, but not a cancelled one.
        """
        if instance.plan.kind is InstanceKind.FAIL:
            return bool(self.teardown_until_ms) and self.cancelled_by is None
        return instance.plan.kind is InstanceKind.TEARDOWN and self.teardown_until_ms != 0


class FinishedRow(FrozenRow, frozen=True):
    """The small row that remains of a finished run, for deduplication, gates and clears.

    Attributes:
        index: the log index of its last record.
        past: always BY_STATE in clusters with agents of releases that know no schedules.
        ended_index: the log index at which it ended, if a note has made a later record; else 0.
        replaced: `retry --latest` has created a run in its place, so its old spec must not run again.
        changed_index: as in `Run`.
        has_read: its task or one of its items has done its work, whatever the result of the run.
        needed: the tick record cannot stand in for it, so the table spares it (`spared_runs.py`).
        read_ms: when the oldest work began that its data comes from; 0 = it has none, or the time is unknown.
        data_hash: of its data; empty = it has none. No response or log may have it.
        begun_index, unchanged: as in `Run`, if it has a hash.
        batch: as in `Run`.
    """

    project: str
    job: str
    scheduled_at_ms: int
    origin: Origin
    state: RunState
    index: int
    finished_at_ms: int
    pipeline: str = ""
    replay: str = ""
    past: Past = Past.BY_STATE
    ended_index: Count = 0
    replaced: bool = False
    changed_index: Count = 0
    has_read: bool = False
    needed: bool = False
    read_ms: Count = 0
    data_hash: bytes = b""
    begun_index: Count = 0
    unchanged: bool = False
    batch: str = ""


class Request(FrozenRow, frozen=True):
    """A request and the run it got, so that its repetition gets the same run (P2)."""

    body_hash: str
    run_id: str
    keep_ms: int


class Limits(FrozenRow, frozen=True):
    """The limits of the table (P12). Sizes are bytes of encoded rows, counted in `apply`.

    Attributes:
        runs_max: unfinished runs.
        finished_max, finished_keep_ms: number and age of the small rows of finished runs.
        request_keep_ms: how long the key of a request is kept at least.
        requests_max: keys of requests.
        removed_max: ids of removed agents.
        held_max: held runs of one job.
        replay_percent: share of all slots that replays may take.
        mask_secrets: whether attempts that begin have their secrets masked in their logs.
    """

    runs_max: Count = 10_000
    bytes_max: Count = 256 * 1024 * 1024
    finished_max: Count = 200_000
    finished_keep_ms: Count = 365 * 86_400_000
    request_keep_ms: Count = 86_400_000
    agents_max: Count = 1_000
    removed_max: Count = 10_000
    requests_max: Count = 500_000
    held_max: Count = 1_000
    replay_percent: Count = 50
    mask_secrets: bool = False


class TableImage(Row):
    """All rows of the table, as a snapshot holds them. Nothing in it can be derived from other rows.

    Attributes:
        hold_ms: how long a leader must have led before it assigns work. Set after a recovery or restore, because agents
            that are no longer members may still run work (P3). The first assignment resets it.
        level: the feature level of the cluster: all agents understand commands up to it, lost ones too. It never falls,
            because the log may contain such commands.
        events: notifications that are not delivered yet, oldest first.
        given_up: the newest notifications that were not delivered in time; events_given_up counts all of them.
        delivered: the newest delivered notifications.
        endpoints: endpoints that get no request for a while.
        changes: audit entries that belong to no run, replay or event; the newest.
        high_water, high_water_dropped: how far schedules have come, see `schedule_ticks.py`.
        resources: by project and job.
        schedules: by `project/job`, as the marks in `high_water`.
        records: the tick record of each schedule, by the same key.
        ticks_missed: how many ticks got no run, by reason.
        generation_ms: when this cluster generation began, or was resumed. What was done shortly before it is unknown.
            NEVER = it is the first.
        results: the results of ticks that are not examined for stale ticks yet, by number; results_count is the last.
        pause: set while a restored cluster has no effect on the world outside (`handlers/pause.py`).
        spared: the rows in `finished` that are beyond its limits, oldest first, each with its log index.
        forgotten_index: no run that has ended after this log index, and that a rule needs, is forgotten.
        overrides: audit entries about overrides, ad hoc specs and decisions. They displace no `changes`.
        sessions: sign-ins by the digest of their token, oldest first.
        announced: the problems of which endpoints have been notified, until they are gone.
    """

    index: int = 0
    time_ms: int = 0
    cluster: str = ""
    generation: int = 1
    limits: Limits = Limits()
    agents: dict[str, Agent] = {}
    projects: dict[str, Project] = {}
    plugins: dict[str, dict[str, Plugin]] = {}
    jobs: dict[str, dict[str, Job]] = {}
    secrets: dict[str, Secret] = {}
    runs: dict[str, Run] = {}
    finished: dict[str, FinishedRow] = {}
    requests: dict[str, Request] = {}
    ticks: dict[str, str] = {}
    high_water: dict[str, int] = {}
    removed: dict[str, Removed] = {}
    leases: Leases = Leases()
    tokens: dict[str, Token] = {}
    hold_ms: Count = 0
    level: Level = 1
    replays: dict[str, Replay] = {}
    events: dict[str, Event] = {}
    given_up: dict[str, Event] = {}
    events_given_up: Count = 0
    delivered: dict[str, Event] = {}
    endpoints: dict[str, Endpoint] = {}
    changes: tuple[Audit, ...] = ()
    high_water_dropped: int = NEVER
    generation_ms: int = NEVER
    resources: dict[str, dict[str, JobResources]] = {}
    schedules: dict[str, Schedule] = {}
    ticks_missed: dict[MissedReason, Count] = {}
    records: dict[str, TickRecord] = {}
    results: dict[int, TickResult] = {}
    results_count: Count = 0
    pause: Pause | None = None
    spared: dict[str, int] = {}
    forgotten_index: Count = 0
    access: Access = Access()
    overrides: tuple[Audit, ...] = ()
    sessions: dict[str, Session] = {}
    announced: dict[str, Announcement] = {}
    environments: dict[str, str] = {}  # by project: the one that it was applied with, if any
    dags: dict[str, Dag] = {}  # by `project/job`
    kept: dict[str, KeptFolder] = {}  # by `project/namespace`
    states: dict[str, StoredState] = {}  # of jobs by `project/job`, and of assets by `asset_key`
    task_runs_since_ms: Count = 0  # the upgrade from which failed runs that tasks have started are problems
    doubts_since_ms: Count = 0  # the upgrade from which the row counts of successes are judged
    families: dict[str, Family] = {}  # by `project/family`
    partition_sets: dict[str, PartitionSet] = {}  # by `project/namespace/set`
    generation_set_back_ms: Count = 0  # how far clock corrections have lowered `generation_ms`, over all generations
    shelves: dict[str, dict[str, StoredState]] = {}  # by `job_shelf` or `events_shelf`, and then by name
    triggered: dict[str, Triggered] = {}  # by `project/job`
    kept_files: dict[str, str] = {}  # the hashes of manifests, by `project/namespace`
    held_files: dict[str, str] = {}  # the same, by `project/job`
    first_successes: dict[str, Count] = {}  # when each applied job first succeeded, by `project/job`
    deployments: dict[str, Deployments] = {}  # by project
    quiet: dict[str, Count] = {}  # by project with `schedules: false`: since when
    awaits_admin: bool = False  # it was restored, and no admin token was created since; the earlier ones may be lost


def first_image(cluster: str = "", agents: Mapping[str, Agent] | None = None) -> TableImage:
    """Return the rows with which a new cluster begins. The defaults of `TableImage` are those of the first release."""
    limits = Limits(runs_max=50_000, mask_secrets=True)  # thousands of jobs are due at midnight
    return TableImage(cluster=cluster, agents=dict(agents or {}), limits=limits, level=levels.NEWEST)


def policy_of(rows: TableImage, project: str, namespace: str) -> Policy | None:
    """Return the policy of a namespace, or None if the cluster has none."""
    return rows.access.policy(project, namespace)


def is_new_cluster(rows: TableImage) -> bool:
    """Return whether no agent has ever registered. The row of an agent that only asked to join has no HTTP address."""
    return not rows.removed and not any(agent.http for agent in rows.agents.values())


def tick_key(project: str, job: str, scheduled_at_ms: int, source: str) -> str:
    """Return the key by which ticks are deduplicated (P2).

    Args:
        source: the origin of the run, or the id of the replay that created it.
    """
    return f"{project}/{job}/{scheduled_at_ms}/{source}"
