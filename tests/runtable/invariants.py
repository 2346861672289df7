"""The invariants of the run table. `check` raises AssertionError with the run and the violation.

Tests call it after each command, on every replica. It checks the rows and compares the indexes with them.
"""

from __future__ import annotations

from collections.abc import Collection

from agent.runtable import levels
from agent.runtable.indexes.deadlines import FINISHED, SPARE, Deadline
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.indexes.replay_index import Replaying
from agent.runtable.notify import notification_delivery
from agent.runtable.rows.audit import AUDIT_MAX
from agent.runtable.rows.gate_rows import GateKind, GatePlan, GateState
from agent.runtable.rows.model import (
    INSTANCE_FINAL,
    WAITED_KEPT,
    Attempt,
    AttemptState,
    FinishedRow,
    Instance,
    InstanceState,
    Origin,
    Reason,
    Run,
    RunState,
    TableImage,
)
from agent.runtable.rows.notification_rows import EventState
from agent.runtable.rows.replay_rows import PARALLEL_MAX, Replay
from agent.runtable.runs import concurrency, past, reload_waits
from agent.runtable.runs.gates import verdict
from agent.runtable.runs.places import Places, is_limited
from agent.runtable.runs.replays import ACTIVE_MAX, KEPT_MAX
from agent.runtable.table import Table
from agent.runtable.ticks import paused_dags, schedule_ticks, spared_runs
from agent.runtable.ticks.claims import goes_first
from agent.runtable.ticks.replay_ticks import claimants, key_of
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import ENDED_AS

OPEN_STATES = frozenset({InstanceState.SCHEDULED, InstanceState.RUNNING, InstanceState.UNKNOWN})


def check(table: Table) -> None:
    """Check everything. Cost: proportional to the whole table."""
    rows = table.rows
    for run_id, run in rows.runs.items():
        assert run.id == run_id, run_id
        check_run(table, run)
    for request in rows.requests.values():
        assert request.run_id, "a request without its run"
    for tick, run_id in rows.ticks.items():
        assert run_id in rows.runs or run_id in rows.finished, f"{tick}: of an unknown run"
    for run in rows.runs.values():
        _check_mark(rows, run)
    for row in rows.finished.values():
        is_of_forgotten_key = "." in row.job and f"{row.project}/{row.job}" not in rows.high_water
        if not is_of_forgotten_key:  # its rows are dropped if the key returns
            _check_mark(rows, row)
    _check_records(table)
    _check_agents(rows)
    _check_tests(rows)
    check_replays(table)
    fresh = Table(rows)
    _check_events(table, fresh)
    _check_indexes(table, fresh)
    _check_waiting(table)
    assert {session.issuer for session in table.rows.sessions.values()} <= table.rows.access.issuers.keys()


def _check_mark(rows: TableImage, run: Run | FinishedRow) -> None:
    mark_ms = schedule_ticks.mark_ms(rows, run.project, run.job)
    if (schedule := rows.schedules.get(f"{run.project}/{run.job}")) is not None:
        mark_ms = max(mark_ms, schedule.early_ms)
    passed = run.origin is not Origin.SCHEDULE or run.scheduled_at_ms <= mark_ms
    assert passed, f"{run.project}/{run.job}: the mark of its schedule is behind its run (P2)"


def _check_records(table: Table) -> None:
    """Check that each schedule has a tick record, in which no tick with an unfinished run has a result (P13)."""
    rows = table.rows
    assert rows.records.keys() == rows.schedules.keys() or rows.level < levels.PREVIOUS, "records"
    assert all(key.partition("/")[2] in rows.jobs[key.partition("/")[0]] for key in rows.dags), "a DAG without its job"
    for run in rows.runs.values():
        state = state_of(table, run.project, run.job, run.scheduled_at_ms)
        assert run.origin not in TICK_ORIGINS or state not in ENDED_AS, f"{run.id}: unfinished, and its tick is {state}"


def check_run(table: Table, run: Run) -> None:
    """Check one run of the table, without the indexes. Cost: proportional to the run."""
    if run.is_passenger:
        _check_passenger(table, run)
        return
    _check_run(run)
    check_gates(table, run)
    for instance in run.instances:
        _check_owner(table.rows, run, instance)
    _check_workspace(table.rows, run)
    assert run.id not in table.rows.finished, f"{run.id}: in the table and finished"


def _check_passenger(table: Table, run: Run) -> None:
    """Check that a passenger has an unfinished lead that will end it (P1), and no work of its own."""
    lead = table.rows.runs[run.batch]
    assert [one.scheduled_at_ms for one in (*table.replaying.passengers(lead), lead)] == [*lead.batch_ticks], run.id
    assert (run.state, run.started_at_ms) == (lead.state, lead.started_at_ms), f"{run.id}: differs from its lead"
    assert not any((run.instances, run.gates, run.end_due_ms, run.claimed, run.held)), f"{run.id}: waits by itself"


def _check_workspace(rows: TableImage, run: Run) -> None:
    """Check that all work since the last clear was on the agent of the workspace, which no other run shares (P3)."""
    workspace = run.workspace
    if workspace is None:
        return
    agent = rows.agents.get(workspace.agent)
    assert workspace.away == bool(workspace.agent and (agent is None or agent.lost)), f"{run.id}: away, or not"
    for instance in (instance for instance in run.instances if instance.plan.needs_files and not instance.dropped):
        where = f"{run.id}/{instance.plan.name}"
        for attempt in instance.current if instance.plan.at_once is None else ():  # listing items writes no files
            counts = attempt.open or attempt.state is AttemptState.SUCCESS
            assert not counts or attempt.agent == workspace.agent, f"{where}: has worked without the workspace"
        assert not (instance.state is InstanceState.SCHEDULED and not instance.open_attempt and workspace.gone), where
    others = (other.workspace for other in rows.runs.values() if other is not run and other.workspace is not None)
    assert not workspace.name or all(other.name != workspace.name for other in others), f"{run.id}: a shared folder"


def _check_run(run: Run) -> None:
    where = run.id
    assert run.instances, f"{where}: no instances"
    assert not run.final, f"{where}: final, but in the table (P4)"
    assert not all(i.final for i in run.instances), f"{where}: over, but in the table"
    any_attempt = any(i.attempts for i in run.instances)
    assert run.state is RunState.RUNNING or run.held or not any_attempt, f"{where}: queued, with attempts"
    _check_held(run)
    assert not (run.lends and concurrency.is_at_work(run)), f"{where}: works, and lends its place (R2)"
    earlier: set[str] = set()
    for instance in run.instances:
        _check_instance(run, instance)
        assert earlier.issuperset(instance.plan.after), f"{where}: {instance.plan.name} comes before what it waits for"
        assert instance.plan.name not in earlier, f"{where}: {instance.plan.name} twice"
        earlier.add(instance.plan.name)
    if run.ending:
        unspared = [instance for instance in run.instances if not run.spares(instance)]
        waiting = [i.plan.name for i in unspared if not i.final and i.open_attempt is None and not i.runs_items]
        alone = all(run.spares(instance) or instance.final for instance in run.instances)
        assert not alone or run.end_due_ms is not None, f"{where}: its teardown has no deadline (P1)"
        assert not waiting, f"{where}: being ended, but {waiting} wait"


def _check_held(run: Run) -> None:
    """Check that nothing of a held run has started."""
    if not run.held:
        return
    where = run.id
    assert run.state is RunState.QUEUED, f"{where}: waits for its place, and is {run.state}"
    assert not run.ending, f"{where}: being ended, but waits for its place"
    assert all(i.final or i.state is InstanceState.PENDING for i in run.instances), f"{where}: has begun, without place"


def _check_instance(run: Run, instance: Instance) -> None:
    where = f"{run.id}/{instance.plan.name} ({instance.state})"
    numbers = [attempt.number for attempt in instance.attempts]
    waited = sum(attempt.waited for attempt in instance.attempts)
    assert numbers == sorted({*numbers}), f"{where}: attempts are out of order"
    assert waited <= WAITED_KEPT, f"{where}: attempts that have only waited (P12)"
    assert waited == WAITED_KEPT or len(numbers) == instance.number, f"{where}: attempts are not numbered from 1"
    for attempt in instance.attempts:
        assert attempt.open <= (attempt is instance.last), f"{where}: two attempts at a time (P3)"
        _check_attempt(where, attempt)
    attempt_open = instance.open_attempt is not None
    assert attempt_open <= (instance.state in OPEN_STATES), f"{where}: ended or waiting, with an open attempt (P3)"
    if instance.state is InstanceState.RUNNING:
        assert attempt_open or instance.items, f"{where}: running without an attempt"
        unfinished = any(item.plan.item_of == instance.plan.name and not item.final for item in run.instances)
        assert attempt_open or unfinished, f"{where}: all its items have ended (P1)"
    if instance.state is InstanceState.SCHEDULED and not attempt_open:
        assert instance.due_ms is not None, f"{where}: waits for a slot without a deadline (P1)"
    if instance.state is InstanceState.UP_FOR_RETRY:
        assert instance.due_ms is not None, f"{where}: waits for its retry without a deadline (P1)"
    awaits_others = instance.state is InstanceState.PENDING and not reload_waits.is_waiting(run)
    if instance.final or awaits_others or instance.state is InstanceState.UNKNOWN:
        assert instance.due_ms is None, f"{where}: has a deadline it cannot need"
    assert instance.clears <= instance.number, where


def _check_owner(rows: TableImage, run: Run, instance: Instance) -> None:
    """Check that an instance is unknown exactly while its agent is lost, and only if its work may outlive that (P3)."""
    attempt, unknown = instance.open_attempt, instance.state is InstanceState.UNKNOWN
    where = f"{run.id}/{instance.plan.name} ({instance.state})"
    if attempt is None:
        assert not unknown, f"{where}: unknown, but its work has ended"
        return
    agent = rows.agents.get(attempt.agent)
    assert unknown == (agent is None or agent.lost), f"{where}: on {attempt.agent}, which is {agent}"
    waits = instance.outlives_loss
    assert waits or not unknown, f"{where}: unknown, although it ends with its agent"
    assert not (unknown and run.end_due_ms is None), f"{where}: unknown, and no deadline is left (P1)"
    if agent is not None:
        assert attempt.epoch <= agent.epoch, f"{where}: of an epoch to come"
        assert waits or attempt.epoch == agent.epoch, f"{where}: outlives the loss of its agent"


def _check_tests(rows: TableImage) -> None:
    """Check that no tick points to the run of a test, and that there are no notifications of such runs."""
    tests = {run_id for runs in (rows.runs, rows.finished) for run_id, run in runs.items() if run.origin is Origin.TEST}
    assert tests.isdisjoint(rows.ticks.values()), "a tick with the run of a test"
    events = rows.events.values()
    assert tests.isdisjoint(event.run_id for event in events), "a notification of a test"


def _check_agents(rows: TableImage) -> None:
    nodes: dict[int, str] = {}
    removed_nodes = {agent.node for agent in rows.removed.values()}
    for agent_id, agent in rows.agents.items():
        assert agent.id == agent_id, agent_id
        assert agent.epoch >= 1, f"{agent_id}: epochs count from 1"
        assert agent.lost == (agent.lost_at_ms is not None), f"{agent_id}: lost, or not"
        assert agent_id not in rows.removed, f"{agent_id}: has returned from a removal"
        if agent.node:
            assert agent.node not in removed_nodes, f"{agent_id}: its node has returned from a removal"
            assert agent.node not in nodes, f"{agent_id} and {nodes[agent.node]}: one node"
            nodes[agent.node] = agent_id
    levels = [agent.level for agent in rows.agents.values()]
    assert not levels or min(levels) == rows.level, f"the cluster's level is {rows.level}, the agents know {levels}"


def _check_events(table: Table, fresh: Table) -> None:
    rows = table.rows
    assert len(rows.events) <= notification_delivery.EVENTS_MAX, "events (P12)"
    assert len(rows.given_up) <= min(notification_delivery.GIVEN_UP_MAX, rows.events_given_up), (
        "events that were given up (P12)"
    )
    assert len(rows.delivered) <= notification_delivery.DELIVERED_MAX, "events that were delivered (P12)"
    places = ((EventState.WAITING, rows.events), (EventState.GIVEN_UP, rows.given_up))
    every = [event_id for _state, events in places for event_id in events]
    assert len({*every, *rows.delivered}) == len(every) + len(rows.delivered), "an event that is in two places"
    for state, events in (*places, (EventState.DELIVERED, rows.delivered)):
        for event_id, event in events.items():
            assert event.id == event_id, event_id
            assert event.outcome is state, f"{event_id}: {event.outcome} among those that are {state} (P11)"
    for event in rows.events.values():
        assert 0 < event.next_due_ms <= event.give_up_ms, f"{event.id}: without a deadline (P1)"
    outbox = {endpoint: list(ids) for endpoint, ids in table.outbox.items()}
    assert outbox == {endpoint: list(ids) for endpoint, ids in fresh.outbox.items()}, "outbox"
    assert all(len(ids) <= notification_delivery.ENDPOINT_EVENTS_MAX for ids in outbox.values()), (
        "events of one endpoint (P12)"
    )
    assert rows.endpoints.keys() <= outbox.keys(), "an endpoint without notifications (P12)"


def _check_attempt(where: str, attempt: Attempt) -> None:
    if attempt.state is AttemptState.RUNNING:
        assert attempt.started_at_ms is not None, f"{where}: running without a start"
    if attempt.state in {AttemptState.SUCCESS, AttemptState.SKIPPED}:
        assert attempt.reason is None, f"{where}: ended well with a reason"
    if attempt.state in {AttemptState.FAILED, AttemptState.CANCELLED}:
        assert attempt.reason is not None, f"{where}: failed without a reason (P11)"
    assert attempt.outputs is None or not attempt.open, f"{where}: outputs before its end"
    assert not (attempt.unproven and attempt.open), f"{where}: given up, but open"
    assert not (attempt.engine and attempt.fenceable), f"{where}: ends with its agent, and goes on without it"


def all_deadlines(table: Table) -> list[Deadline]:
    """Return the entries of the index of deadlines, with outdated ones, in no order."""
    index = table.deadlines
    finished = []
    for run_id, log_index in zip(index._finished_ids, index._finished_indexes, strict=True):
        row = table.rows.finished.get(run_id)
        is_current = row is not None and row.index == log_index
        finished.append((index._forget_ms(row.finished_at_ms) if is_current else 0, FINISHED, run_id, ""))
    return [*index._work, *index._requests, *finished]


def _check_indexes(table: Table, fresh: Table) -> None:
    assert dict.fromkeys(sorted(table.ready)) == dict.fromkeys(sorted(fresh.ready)), "ready"
    held = {agent: keys for agent, keys in table.assigned.items() if keys}
    assert held == fresh.assigned, "assigned"
    assert {agent: keys for agent, keys in table.lenders.items() if keys} == fresh.lenders, "lent slots"
    assert table.asking == fresh.asking, "open questions"
    assert table.wanting == fresh.wanting, "wanted slots"
    orphans = [{engine: keys for engine, keys in index.orphans.items() if keys} for index in (table, fresh)]
    assert orphans[0] == orphans[1], "what another agent is to take over"
    assert (table.taken.slots, table.taken.replays) == (fresh.taken.slots, fresh.taken.replays), "pools"
    assert (table.memory.total, table.memory.waiting) == (fresh.memory.total, fresh.memory.waiting), "memory"
    assert dict(table.unfinished) == dict(fresh.unfinished), "unfinished runs by namespace"
    _check_concurrency(table, fresh)
    assert vars(table.listing) == vars(fresh.listing), "runs by time of creation"
    assert table.awaiting.of_runs == fresh.awaiting.of_runs, "awaited runs"
    assert table.awaiting.passed == fresh.awaiting.passed, "gates that runs have passed"
    assert table.renamed == fresh.renamed, "former names"
    assert not table.woken, "runs that were woken and not looked at"
    assert table.awaiting.of_jobs == fresh.awaiting.of_jobs, "jobs with awaited ticks"
    assert table.awaiting.next_poll_ms() == fresh.awaiting.next_poll_ms(), "http gates without a next request"
    assert table.awaiting.beside == fresh.awaiting.beside, "runs of ticks"
    assert table.past.ticks == fresh.past.ticks, "ticks whose runs count for later ones"
    assert table.pipelines == fresh.pipelines, "pipelines"
    assert table.bytes_used == fresh.bytes_used, "bytes (P12)"
    assert table.sizes == fresh.sizes, "sizes (P12)"
    missing = set(all_deadlines(fresh)) - set(all_deadlines(table))
    assert not {d for d in missing if fresh.deadlines.meaningful(d)}, f"deadlines that would never fire (P1): {missing}"
    rows = table.rows
    due = len(rows.events) + sum(len(run.wants) for run in rows.runs.values())
    due += 2 * len(rows.runs) + sum(len(run.instances) for run in rows.runs.values()) + len(rows.finished)
    assert len(all_deadlines(table)) <= 2 * (due + SPARE) + len(rows.requests), (
        "deadlines that outlive their rows (P12)"
    )
    assert [*rows.spared] == [*rows.finished][: len(rows.spared)], "the spared runs are the oldest finished ones"
    assert len(rows.spared) <= spared_runs.SPARED_MAX, "spared runs (P12)"
    ended = [row.finished_at_ms for row in rows.finished.values()]
    assert ended == sorted(ended), "finished runs are not in their order"


def _places(table: Table) -> list[dict[tuple[str, str], set[str]]]:
    """Return the active, held and behind runs of each job. Sets lose the order of held runs: compare `held` too."""
    index = table.concurrency
    return [{job: set(runs) for job, runs in kind.items()} for kind in (index._active, index._held, index._behind)]


def _check_concurrency(table: Table, fresh: Table) -> None:
    """Check that no job has more active runs than their limits allow, and that no run is held while there is room."""
    assert _places(table) == _places(fresh), "places"
    assert table.concurrency._of_file == fresh.concurrency._of_file, "runs by file"
    assert table.concurrency._with_values == fresh.concurrency._with_values, "runs with values"
    assert table.concurrency.piled == fresh.concurrency.piled, "piled-up runs"
    for job in {(run.project, run.job) for run in table.rows.runs.values()}:
        active, held = table.concurrency.active(job), list(table.concurrency.held(job))
        assert held == list(fresh.concurrency.held(job)), f"{job}: the line has another order after a restart"
        working = [table.rows.runs[run_id] for run_id in active if not table.rows.runs[run_id].lends]
        most = [run.max_active for run in working if is_limited(run)]
        assert len(most) < len(working) or len(most) <= max(most, default=0), f"{job}: more than its limits allow (R2)"
        files = [run.file for run in working if run.file]
        assert len(files) == len(set(files)), f"{job}: two runs work on one file"
        _check_values(table, job)
        assert Places(table, job).next_held() is None, f"{job}: waits for a place that is free or lent (P1)"


def _check_values(table: Table, job: tuple[str, str]) -> None:
    """Check that runs which conflict by `one_per` never work together, and that every held run has a reason."""

    def conflict(one: Run, other: Run) -> bool:
        if one.one_per is None or other.one_per is None:
            return one.one_per != other.one_per
        has_values = one.one_per.value_hash and other.one_per.value_hash
        return not has_values or one.one_per.param != other.one_per.param or one.one_per == other.one_per

    before: list[Run] = []
    for run in map(table.rows.runs.__getitem__, (*table.concurrency.active(job), *table.concurrency.held(job))):
        conflicts = any(conflict(run, other) for other in before)
        assert run.held or not conflicts, f"{run.id}: works beside a run for the same value"
        assert not run.held or conflicts or is_limited(run) or run.file, f"{run.id}: is held, and has no limit"
        before.append(run)


def _check_waiting(table: Table) -> None:
    """Check that the planner's index has every ready instance, in the right queue and order."""
    found = set()
    instances = {(run.id, i.plan.name): i for run in table.rows.runs.values() for i in run.instances}
    for need, lines in table.waiting.needs.items():
        assert lines, f"{need}: empty"
        turns = [line.turn for line in lines.values()]
        assert turns == sorted(set(turns)), f"{need}: out of turn"
        for job, line in lines.items():
            assert line.keys, f"{need} {job}: empty"
            since_ms = 0
            for run_id, name in line.keys:
                run, instance = table.rows.runs[run_id], instances[run_id, name]
                assert (table.need(run, instance), (run.project, run.job)) == (need, job), f"{run_id}: in a wrong line"
                assert instance.since_ms >= since_ms, f"{run_id}/{name}: before one that waits longer"
                since_ms = instance.since_ms
                found.add((run_id, name))
    assert found == set(table.ready), "waiting"
    teams = {team: set(one.needs) for team, one in table.waiting.teams.items()}
    needs = table.waiting.needs
    assert teams == {need.team: {one for one in needs if one.team == need.team} for need in needs}, "who waits"


def check_attempts(before: Run, after: Run) -> None:
    """Check attempts between two tables: none disappears, an ended one stays, and a request to stop is never unset."""
    for old in before.instances:
        new = after.instance(old.plan.name)
        assert new is not None, f"{after.id}/{old.plan.name}: has disappeared"
        where = f"{after.id}/{new.plan.name}"
        for old_attempt in old.attempts:
            attempt = new.attempt(old_attempt.number)
            if attempt is None:
                assert old_attempt.waited, f"{where}: an attempt has gone (P4)"
                continue
            if _is_reopened(old, old_attempt, attempt):
                continue
            assert old_attempt.open or old_attempt == attempt, (
                f"{where}: attempt {old_attempt.number} had ended, and was changed (P4)"
            )
            if (old_attempt.agent, old_attempt.epoch) == (attempt.agent, attempt.epoch):
                assert old_attempt.seq <= attempt.seq, (
                    f"{where}: attempt {old_attempt.number} has forgotten what its owner said"
                )
            else:
                adopted = (
                    old_attempt.engine
                    and old.state is InstanceState.UNKNOWN
                    and attempt.earlier[-1:] == (old_attempt.agent,)
                )
                assert adopted, f"{where}: attempt {old_attempt.number} has a new owner"
            if old_attempt.stop_wanted is not None:
                assert attempt.stop_wanted is old_attempt.stop_wanted, (
                    f"{where}: attempt {old_attempt.number} is not to stop any more"
                )


def _is_reopened(instance: Instance, old: Attempt, new: Attempt) -> bool:
    """Return whether an agent has returned to report a lost attempt, which nothing has replaced."""
    was_lost = old.reason is Reason.AGENT_LOST and old.stop_wanted is None and instance.state is InstanceState.SCHEDULED
    has_returned = (new.agent, new.epoch, new.seq) == (old.agent, old.epoch + 1, old.seq)
    return was_lost and old is instance.last and has_returned and new.open


def check_step(before: dict[str, InstanceState], after: Run, cleared: Collection[str] = ()) -> None:
    """Check that final instances are unchanged between two tables, unless the command cleared them (P4)."""
    for instance in after.instances:
        old = before.get(instance.plan.name)
        if old in INSTANCE_FINAL and instance.plan.name not in cleared:
            assert instance.state is old, f"{after.id}/{instance.plan.name}: was {old}, is {instance.state} (P4)"


def check_gates(table: Table, run: Run) -> None:
    """Check that a run neither waits for nothing nor continues although it must wait. Raises AssertionError."""
    waiting = [gate for gate in run.gates if gate.waits]
    assert run.shut_by is None, f"{run.id}: a gate has ended it, and it goes on"
    assert run.begun == (not waiting and not run.held and not run.claimed), (
        f"{run.id}: begun although it waits, or waits for nothing (P1)"
    )
    if run.claimed:
        claims = claimants(table, run.project, run.job, run.scheduled_at_ms)
        repairs = {goes_first(table, run), *(replay.id for replay, _ in claims)}
        assert run.claimed in repairs, f"{run.id}: no repair will release it (P1)"
    if not run.begun:
        idle = all(instance.final or instance.state is InstanceState.PENDING for instance in run.instances)
        assert idle, f"{run.id}: an instance is at work before the run has begun"
    if run.behind:
        _check_past(table, run)
        return
    for number, gate in enumerate(run.gates):
        where = f"{run.id}, gate {number} ({gate.plan.kind})"
        assert gate.waits or gate.due_ms is None, f"{where}: has a deadline it cannot need"
        if gate.waits:
            there = gate.plan.kind is GateKind.RUN and gate.plan.run_id in table.rows.runs
            assert there or gate.due_ms is not None, f"{where}: waits without a deadline (P1)"
            waits = verdict(table, gate) is GateState.WAITING or _may_forget(table, gate.plan)
            assert waits, f"{where}: is decided, and waits"


def _may_forget(table: Table, plan: GatePlan) -> bool:
    """Return whether a failed run of an awaited tick may have been forgotten, so that its schedule decides now."""
    rows = table.rows
    return f"{plan.project}/{plan.job}" in rows.schedules and len(rows.finished) >= rows.limits.finished_max


def _check_past(table: Table, run: Run) -> None:
    """Check that a run waits at its first gate as long as it must, and that nothing else of it has begun."""
    assert not run.held, f"{run.id}: waits for its place before its past allows it"
    assert run.gates[0].due_ms is not None, f"{run.id}: waits for its past without a deadline (P1)"
    assert all(gate.due_ms is None for gate in run.gates[1:]), f"{run.id}: the time of a later gate runs already"
    if run.waits_for_time:
        assert run.gates[0].due_ms == run.start_at_ms, f"{run.id}: its start time has moved"
        return
    if run.gates[0].plan.kind is GateKind.ENABLED:
        assert paused_dags.verdict(table, run) is GateState.WAITING, f"{run.id}: its DAG is enabled, and it waits (P1)"
        return
    assert past.verdict(table, run) is GateState.WAITING, f"{run.id}: its past is decided, and it waits (P1)"
    found = past.past_of(table, run)
    assert found is not None, f"{run.id}: waits for a past that it has not"
    assert found.tick_ms < run.scheduled_at_ms, f"{run.id}: waits for a later tick"


def check_replays(table: Table) -> None:
    """Check all replays and their index. Raises AssertionError."""
    rows, replaying = table.rows, table.replaying
    for replay_id, replay in rows.replays.items():
        assert replay.id == replay_id, replay_id
        _check_replay(table, replay, [run for run in rows.runs.values() if run.replay == replay_id])
    active = sum(not replay.final for replay in rows.replays.values())
    assert active <= ACTIVE_MAX, "replays that go on (P12)"
    assert len(rows.replays) - active <= KEPT_MAX, "replays that have ended (P12)"
    fresh = Replaying(rows)
    for run in rows.runs.values():
        fresh.add_run(run)
    for replay in rows.replays.values():
        fresh.index(replay)
    assert replaying.jobs_with_runs == fresh.jobs_with_runs, "the runs of replays by job"
    assert set(replaying.ready) == set(fresh.ready), "replays that would not go on (P1)"
    assert (set(replaying.repairs), replaying.of_jobs) == (set(fresh.repairs), fresh.of_jobs), "repairs that go on (P1)"
    for run in rows.runs.values():
        assert not run.replay or (run.batch or run.id) in replaying.runs(run.replay), (
            f"{run.id}: its replay does not know it"
        )


def _check_replay(table: Table, replay: Replay, runs: list[Run]) -> None:
    where, plan = f"{replay.id} ({replay.state})", replay.plan
    assert set(table.replaying.runs(replay.id)) == {run.batch or run.id for run in runs}, f"{where}: its runs"
    assert 1 <= plan.parallel <= PARALLEL_MAX, where
    assert len(replay.audit) <= AUDIT_MAX, f"{where}: its audit (P12)"
    first_time = [run for run in runs if not _is_back(run) and not run.is_passenger]
    assert len(first_time) <= plan.parallel, f"{where}: more runs at once than it may have"
    assert len(replay.progress) == len(plan.jobs), where
    for place in range(len(plan.jobs)):
        _check_job(table, replay, place, runs)
    assert (replay.finished_at_ms is not None) == replay.final, f"{where}: ended, or not"
    if replay.final:
        assert not first_time, f"{where}: a run goes on"
    else:
        assert replay.goes_on or runs, f"{where}: nothing would ever end it (P1)"


def _is_back(run: Run) -> bool:
    """Return whether an operator has brought the run back. It may have ended before it had an attempt."""
    return any(entry.what.startswith(("retry ", "clear ")) for entry in run.audit)


def _check_job(table: Table, replay: Replay, place: int, runs: list[Run]) -> None:
    job, progress = replay.plan.jobs[place], replay.progress[place]
    where = f"{replay.id} ({replay.state}), {job.job}"
    counts = progress.counts
    counted = [run for run in runs if table.rows.ticks.get(key_of(replay, place, run.scheduled_at_ms)) == run.id]
    assert progress.made == sum(counts.values()) + len(counted), f"{where}: {counts}, {len(counted)} go on"
    assert all(number > 0 for number in counts.values()), f"{where}: {counts}"
    if progress.cursor is not None:
        ahead = replay.plan.comes_after(progress.cursor, progress.reached)
        assert not ahead, f"{where}: its cursor is behind what it has reached"


def check_replay_step(old: Replay, new: Replay) -> None:
    """Check a replay between two tables: rounds and cursors only advance, and reached ticks stay reached."""
    assert new.round >= old.round, f"{new.id}: it has gone back to an earlier round"
    assert new.made >= old.made, f"{new.id}: ticks are forgotten"
    anew = new.plan.repair is not None and new.round > old.round
    assert anew or new.passed >= old.passed, f"{new.id}: ticks are forgotten"
    if new.round > old.round:
        return
    assert new.final >= old.final, f"{new.id}: had ended, and goes on by itself (P4)"
    for before, after in zip(old.progress, new.progress, strict=True):
        assert after.exhausted >= before.exhausted, f"{new.id}: had no tick left, and has some"
        if before.cursor is not None:
            assert after.cursor is not None, f"{new.id}: it has lost a cursor"
            assert not new.plan.comes_after(before.cursor, after.cursor), f"{new.id}: a cursor has gone back"
