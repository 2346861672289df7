"""Explanations of a run (P11): what each instance waits for, since when and until when."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

import msgspec

from agent.runtable.assignment.placement import adopts, fits, lasts_for, may_run, takes, user_refusal
from agent.runtable.assignment.suspects import Suspects
from agent.runtable.indexes.ready_queue import InstanceKey, SchedulingKey
from agent.runtable.rows.agent_rows import Agent, Pause
from agent.runtable.rows.audit import Action
from agent.runtable.rows.messages import display_text
from agent.runtable.rows.model import (
    Attempt,
    Audit,
    Instance,
    InstanceKind,
    InstanceState,
    Reason,
    Run,
    Slot,
    TriggerRule,
)
from agent.runtable.runs import approvals, conditions, items, reload_waits, sensors
from agent.runtable.runs.lifecycle import as_seen, tries
from agent.runtable.table import Table
from agent.runtable.ticks.claims import will_be_replaced
from agent.runtable.views.explain_gates import gate_sentence, why_at_first_gate
from agent.runtable.views.explain_kept import why_no_folder
from agent.runtable.views.explain_limits import why_held, why_no_room
from agent.runtable.views.explain_memory import why_no_memory, why_suspected, why_too_large
from agent.runtable.views.result_warnings import discarded_result
from agent.runtable.views.tick_names import BY_TIME, TickWords
from agent.util import docker_volumes
from agent.util.pod_templates import named_by
from agent.util.text import listed
from agent.util.timestamps import timestamp
from agent.util.wording import worded

_NONE: Final[Mapping[tuple[str, int], Unproven]] = MappingProxyType({})
_NONE_SILENT: Final[Mapping[str, Silence]] = MappingProxyType({})
_STATE_VERBS: Final = {
    InstanceState.SUCCESS: "succeeded",
    InstanceState.SKIPPED: "was skipped",
    InstanceState.CANCELLED: "was cancelled",
    InstanceState.UPSTREAM_FAILED: "failed",
}
STOP_GRACE_MS: Final = 10_000  # between SIGTERM and SIGKILL, as the worker requests it
_SLOTS: Final = {
    Slot.TAKEN: "",
    Slot.LENT: "; it has released its slot while it waits",
    Slot.WANTED: "; it has finished waiting, and will resume when its agent, pool and namespace have a free slot",
}


@dataclass(frozen=True, slots=True)
class Explanation:
    """The explanation of one instance.

    Attributes:
        since_ms, until_ms: milliseconds since the epoch. until_ms None = it has ended, or what it waits for has no
            deadline.
        stalled: the state of its open attempt cannot be seen, because of its agent or its engine.
        why_as_stored: `why` with the stored wording of an unfinished instance's message; "" = the same.
    """

    instance: str
    state: str
    why: str
    since_ms: int
    until_ms: int | None
    stalled: bool = False
    why_as_stored: str = ""


@dataclass(frozen=True, slots=True)
class Unproven:
    """An attempt that stays open because its agent cannot prove its end (P3). since_ms: as in `Explanation`."""

    since_ms: int
    error: str


@dataclass(frozen=True, slots=True)
class Silence:
    """How long the leader has received nothing from an agent, and about when it will declare the agent lost."""

    for_ms: int
    lost_at_ms: int


def silences(table: Table, silent_ms: Mapping[str, int], now_ms: int) -> dict[str, Silence]:
    """Return the silence of each agent, from its length."""
    loss_ms = table.rows.leases.loss_ms(table.rows.time_ms)
    return {agent: Silence(for_ms, now_ms + max(0, loss_ms - for_ms)) for agent, for_ms in silent_ms.items()}


def explain(
    table: Table,
    run: Run,
    unproven: Mapping[tuple[str, int], Unproven] = _NONE,
    silent: Mapping[str, Silence] = _NONE_SILENT,
    words: TickWords = BY_TIME,
) -> list[Explanation]:
    """Explain each instance of the run, in order. For a final one, explain its result.

    Args:
        unproven: the attempts whose end cannot be proven, by (instance, number).
        silent: the agents that do not respond to the leader and are not lost yet.
    """
    explanations = []
    for instance in run.instances:
        explanation = _explanation(table, run, instance, unproven, silent, words)
        if instance.message_code is not None and not instance.final:
            without_code = msgspec.structs.replace(instance, message_code=None)
            as_stored = _explanation(table, run, without_code, unproven, silent, words)
            explanation = replace(explanation, why_as_stored=as_stored.why)
        explanations.append(explanation)
    return explanations


def _explanation(
    table: Table,
    run: Run,
    instance: Instance,
    unproven: Mapping[tuple[str, int], Unproven],
    silent: Mapping[str, Silence],
    words: TickWords,
) -> Explanation:
    name = instance.plan.name
    attempt = instance.open_attempt
    if table.rows.pause is not None and not instance.final:
        why = f"{why_paused(table.rows.pause)}; after that: {_why(table, run, instance, silent, words)}"
        return Explanation(name, instance.state, why, instance.since_ms, None)
    unproven_end = unproven.get((name, attempt.number)) if attempt is not None else None
    if attempt is None or unproven_end is None:
        why = _why(table, run, instance, silent, words)
        until_ms = _until_ms(run, instance)
        if attempt is not None and (silence := silent.get(attempt.agent)) is not None:
            why += (
                f"; the leader has not heard from that agent for {silence.for_ms // 1000} s, and will declare it lost "
                f"at about {timestamp(silence.lost_at_ms // 1000 * 1000)}. If its host is down, run "
                f"`prime cluster declare-lost {attempt.agent} --assume-stopped`"
            )
            return Explanation(name, instance.state, why, instance.since_ms, silence.lost_at_ms, stalled=True)
        return Explanation(name, instance.state, why, instance.since_ms, until_ms)
    since = timestamp(unproven_end.since_ms)
    why = (
        f"since {since}, {attempt.agent} has been unable to confirm that attempt {attempt.number} has stopped: "
        f"{unproven_end.error}. The attempt may still be running, so the agent keeps trying to stop it"
    )
    return Explanation(name, instance.state, why, instance.since_ms, None, stalled=True)


def why_paused(pause: Pause) -> str:
    """Return the reason for every wait in a paused cluster."""
    return f"the cluster is paused after a restore at {timestamp(pause.since_ms)}; run `prime cluster resume`"


def _until_ms(run: Run, instance: Instance) -> int | None:
    """Return the deadline of what an instance waits for: its own, that of its stop, or else the run's."""
    if instance.final:
        return None
    attempt = instance.open_attempt
    if attempt is not None and attempt.stop_wanted is not None and instance.state is not InstanceState.UNKNOWN:
        return _stop_requested_ms(run, instance, attempt.stop_wanted) + STOP_GRACE_MS
    deadlines = (instance.due_ms, run.end_due_ms, run.start_due_ms)
    return min((due_ms for due_ms in deadlines if due_ms is not None), default=None)


def _stop_requested_ms(run: Run, instance: Instance, reason: Reason) -> int:
    """Return when a stop was requested, by an operator or a deadline."""
    if reason is Reason.TIMEOUT:
        own_ms = run.deadline_ms if instance.plan.timeout_ms is None else instance.since_ms + instance.plan.timeout_ms
        return min(own_ms, run.deadline_ms)
    if reason is Reason.QUEUE_TIMEOUT:
        return instance.since_ms + run.queue_timeout_ms
    command = _operator_command(run, instance, reason)
    return instance.since_ms if command is None else command.at_ms


def _operator_command(run: Run, instance: Instance, reason: Reason) -> Audit | None:
    """Return the last audit entry that cancelled or marked the instance, or None."""
    action = Action.CANCEL if reason is Reason.CANCELLED else Action.MARK
    entries = []
    for entry in run.audit:
        parsed = entry.parse()
        if parsed.action == action and parsed.instance in ("", instance.plan.name):
            entries.append(entry)
    return max(entries, key=lambda entry: entry.at_ms, default=None)


def _why(table: Table, run: Run, instance: Instance, silent: Container[str], words: TickWords) -> str:
    if instance.final:
        return _why_final(run, instance, words)
    if instance.runs_items:
        found = run.items_of(instance)
        return f"{sum(item.final for item in found)} of {len(found)} items finished"
    return _why_open(table, run, instance, silent, words)


def _why_open(table: Table, run: Run, instance: Instance, silent: Container[str], words: TickWords) -> str:
    attempt = instance.open_attempt
    if instance.state is InstanceState.UNKNOWN:
        assert attempt is not None
        return _why_unknown(table, instance, attempt, table.need(run, instance))
    if attempt is not None and attempt.stop_wanted is not None:
        return (
            f"stopping ({attempt.stop_wanted}): attempt {attempt.number} on {attempt.agent} has not exited yet, "
            "and will be killed after the grace period"
        )
    if instance.state is InstanceState.PENDING:
        return why_held(table, run) if run.held else _why_pending(table, run, instance, words)
    if instance.state is InstanceState.UP_FOR_RETRY:
        return _why_retried(instance)
    if instance.state is InstanceState.RUNNING:
        assert attempt is not None
        before = f", which adopted it from {attempt.earlier[-1]}" if attempt.earlier else ""
        return f"attempt {attempt.number} is running on {attempt.agent}{before}{_SLOTS[attempt.slot]}"
    if attempt is not None:
        how = f"adopted from {attempt.earlier[-1]} by" if attempt.earlier else "assigned to"
        return f"attempt {attempt.number} was {how} {attempt.agent}, which has not reported starting it yet"
    need = table.need(run, instance)
    key = (run.id, instance.plan.name)
    if need.barred:
        return f"{need.barred}; waiting for an admin to allow it (`prime access apply`)"
    return (_why_pinned if need.agent else _why_not_assigned)(table, need, key, silent)


def _why_pinned(table: Table, need: SchedulingKey, key: InstanceKey, silent: Container[str]) -> str:
    """Explain an instance that only the agent with the run's workspace can run."""
    agent = table.rows.agents[need.agent]
    there = f"the run's workspace is on {agent.id}"
    if agent.lost:
        return f"{there}, which is lost; waiting for that agent to return (on_agent_lost: wait)"
    if why := user_refusal(agent, need):
        return f"{there}, which cannot run tasks as user {need.user}: {why}; waiting until it can"
    if not fits(agent, need._replace(memory_bytes=0)):
        return f"{there}, which is no longer an agent {_with(need)}; waiting until it qualifies again"
    if not agent.slots:
        return f"{there}, which is out of disk space; waiting for free space"
    return f"{_why_not_assigned(table, need, key, silent)}; {there}"


def _why_unknown(table: Table, instance: Instance, attempt: Attempt, need: SchedulingKey) -> str:
    """Explain an instance whose agent is lost: which agent can adopt the work, or what can end it."""
    lost = display_text(instance)
    if not attempt.engine:
        by_hand = "an operator to cancel or mark it with `--assume-stopped`, or for the run to time out"
        if attempt.agent not in table.rows.agents:
            return (
                f"agent {attempt.agent} was removed from the cluster and can no longer report the result of attempt "
                f"{attempt.number}: waiting for {by_hand}"
            )
        return f"{lost} (attempt {attempt.number}): waiting for that agent to report, for {by_hand}"
    executor = instance.plan.executor
    agents = sorted(table.rows.agents.values(), key=lambda agent: agent.id)
    if any(adopts(agent, need, attempt.engine) for agent in agents):
        return f"{lost}: attempt {attempt.number} is about to be adopted by another agent"
    reaching = [agent for agent in agents if agent.adoptable.get(executor) == attempt.engine]
    out = "; ".join(_unavailable(reaching, need))
    return (
        f"{lost}: attempt {attempt.number} is waiting for an agent whose {executor!r} executor reaches "
        f"the same Docker daemon or Kubernetes cluster, or for the run to time out{'; ' if out else ''}{out}"
    )


def _why_retried(instance: Instance) -> str:
    if (question := instance.open_question) is not None:
        who = listed(question.by) or "any operator"
        return f"waiting for approval by {who}, with `prime run approve` or in the web UI; it holds no slot"
    if instance.blocked:
        return (
            f"attempt {instance.number} could not start: {instance.message}. This does not count as a retry. prime "
            "will try again after a delay, or as soon as the quota has room or a project secret is set"
        )
    last = instance.attempts[-1]
    if last.waited:
        how = f"exit code {last.exit_code}" if last.reason is Reason.EXIT_CODE else str(last.reason)
        until = f", until {timestamp(instance.until_ms)}" if instance.until_ms else ""
        return (
            f"not ready yet: attempt {last.number} on {last.agent} finished with {how} ({_tries(instance)} so far). "
            f"prime will keep checking{until}"
        )
    left = instance.plan.retry.count - tries(instance) + 1
    return f"try {tries(instance)} failed ({instance.reason}); waiting to retry, {left} left"


def _tries(instance: Instance) -> str:
    """Return how many attempts there were since the last clear."""
    count = instance.number - instance.clears
    return f"{count} attempt{'' if count == 1 else 's'}"


def _why_final(run: Run, instance: Instance, words: TickWords) -> str:
    if instance.dropped:
        return items.DROPPED
    shut_by = run.shut_by
    if shut_by is not None and not instance.attempts and not instance.reason:
        return f"not started: {gate_sentence(shut_by, words.day).text}"
    if instance.state is InstanceState.UPSTREAM_FAILED and not instance.message:
        return f"not started: {_by_rule(run, instance)}"
    if discarded := discarded_result(instance):
        return f"success, but {discarded}"
    if instance.skipped_by_condition:
        return f"skipped: {instance.message}"
    if instance.state is InstanceState.SKIPPED and not instance.message:
        return "nothing failed" if instance.plan.kind is InstanceKind.FAIL else f"skipped: {_by_rule(run, instance)}"
    message = f": {display_text(instance)}" if instance.message else ""
    aside = (
        "; this does not fail the run" if instance.state is InstanceState.FAILED and not instance.plan.decides else ""
    )
    return f"{instance.state}{_how(instance)}{message}{_by_operator(run, instance)}{aside}"


def _how(instance: Instance) -> str:
    """Return the reason and where it occurred; "" after a success."""
    if not instance.reason:
        return ""
    if not instance.attempts or instance.items:  # the message names the items
        return f" ({instance.reason})"
    last = instance.attempts[-1]
    code = f" {last.exit_code}" if instance.reason is Reason.EXIT_CODE else ""
    return f" ({instance.reason}{code}, attempt {last.number} on {last.agent})"


def _by_operator(run: Run, instance: Instance) -> str:
    """Return the operator's command that ended the instance; "" = none did."""
    if instance.reason not in {Reason.CANCELLED, Reason.MARKED}:
        return ""
    command = _operator_command(run, instance, instance.reason)
    return "" if command is None else f"; requested by {command.who}: {command.what}"


def _by_rule(run: Run, instance: Instance) -> str:
    """Return the states that decided its trigger rule: of earlier instances that did not succeed, or of all."""
    before = [earlier for earlier in run.instances if _comes_before(earlier, instance)]
    if conditions.passes_over_skips(run, instance.plan):
        before = [earlier for earlier in before if not earlier.skipped_by_condition]
    decisive = [earlier for earlier in before if as_seen(earlier) is not InstanceState.SUCCESS] or before
    if instance.plan.kind is not InstanceKind.TASK:  # a hook does not see the failures of steps that do not decide
        decisive = [earlier for earlier in decisive if earlier.plan.decides] or decisive
    states = listed([f"{one.plan.name} {_STATE_VERBS.get(one.state, one.state)}" for one in decisive])
    rule = instance.plan.trigger_rule
    return states if rule is TriggerRule.ALL_SUCCESS else f"{states} (trigger rule {rule})"


def _comes_before(earlier: Instance, instance: Instance) -> bool:
    """Return whether the trigger rule of `instance` considers `earlier`, or it is a sensor."""
    if earlier.plan.sensor is not None:
        return instance.plan.sensor is None and earlier.state is not InstanceState.SUCCESS
    sets_up = earlier.plan.kind is InstanceKind.SETUP and instance.plan.kind is not InstanceKind.SETUP
    return sets_up or earlier.plan.name in instance.plan.after


def _what_goes_first(table: Table, run: Run) -> str:
    """Return for what a repair holds a new tick."""
    plan = replay.plan if (replay := table.rows.replays.get(run.claimed)) else None
    is_awaited = plan and plan.repair and plan.position(run.project, run.job) in plan.repair.awaited
    return worded("must run this job's older ticks first" if is_awaited else "is running an older tick of this job")


def _why_pending(table: Table, run: Run, instance: Instance, words: TickWords) -> str:
    task = run.instance(instance.plan.item_of)
    if task is not None:
        limit = f"which runs at most {task.plan.at_once} of its items at a time"
        limit = limit if task.plan.at_once else f"and {_why_no_place(instance)}"
        return f"waiting for {task.plan.name}, {limit if task.runs_items else f'which is {task.state}'}"
    if run.behind:
        return why_at_first_gate(table, run, words)
    if run.claimed:
        what = "will replace this run with one that uses the job's current version"
        what = what if will_be_replaced(table, run) else _what_goes_first(table, run)
        return f"waiting for repair {run.claimed}, which {what}"
    if not run.begun:
        waiting = sum(gate.waits for gate in run.gates)
        return f"waiting for the run's dependencies: {waiting} of {len(run.gates)} not met yet"
    if reload_waits.is_waiting(run):
        jobs = listed(reload_waits.reloading_jobs(table, run)) or "its upstream jobs"
        return f"waiting up to an hour for the reloads of {jobs} to finish"
    if instance.plan.kind is InstanceKind.FAIL and sensors.verdict(run) is InstanceState.SUCCESS:
        return "runs only if the task or an earlier hook fails"
    awaited = [earlier.plan.name for earlier in run.instances if not earlier.final and _comes_before(earlier, instance)]
    awaited = awaited or approvals.unfinished_before(run, instance)
    if not awaited and instance.plan.active_max:
        return f"waiting {_why_no_place(instance)}"
    rule = instance.plan.trigger_rule
    return f"waiting for {listed(awaited, 20)}" + ("" if rule is TriggerRule.ALL_SUCCESS else f" (trigger rule {rule})")


def _why_no_place(instance: Instance) -> str:
    return f"for the concurrency limit of {instance.plan.active_max} (behavior.max_active_steps)"


def _why_not_assigned(table: Table, need: SchedulingKey, key: InstanceKey, silent: Container[str]) -> str:
    """Return the first obstacle to an assignment: no engine, no label, no available agent, a full pool, no slot."""
    executor = need.executor
    constraints = need.constraints
    agents = sorted(table.rows.agents.values(), key=lambda agent: agent.id)
    with_engine = [agent for agent in agents if executor in agent.executors]
    if not with_engine:
        return f"{no_agent_has(table, executor)}; waiting for one that does"
    with_engine = [agent for agent in with_engine if set(need.others) <= set(agent.executors)]
    if not with_engine:
        names = ", ".join(map(repr, sorted((executor, *need.others))))
        return f"the run's tasks share a workspace, and no agent supports all of {names}; waiting for one that does"
    no_folder = why_no_folder(table, table.rows.runs[key[0]], constraints)
    suited = [agent for agent in with_engine if fits(agent, need)]
    if not suited:
        lacking = _lacking(with_engine, constraints) + _demanded(table, key)
        without = f"no agent with executor {executor!r} has {lacking}; waiting for one that does"
        return why_too_large(with_engine, need) or _without_user(with_engine, need) or no_folder or without
    able = [agent for agent in suited if may_run(agent, need) and agent.slots]
    away = [agent.id for agent in able if agent.id in silent]
    able = [agent for agent in able if agent.id not in silent]
    out = "; ".join(
        [*([] if need.agent else _unavailable(suited, need)), *([_are(away, "not responding")] if away else [])]
    )
    if not able:
        return no_folder or f"waiting for an agent {_with(need)}: {out}"
    if table.rows.hold_ms:
        return (
            "waiting for old leases to expire, because agents from before the recovery or restore may still be running "
            f"tasks; a new leader assigns nothing for {table.rows.hold_ms / 1000:g} s"
        )
    if why := why_suspected(table, able, need) or why_no_room(table, need, key):
        return why
    able = [agent for agent in able if Suspects(table).allows(agent, need)]
    if with_slot := [agent for agent in able if table.busy(agent.id) < agent.slots]:
        return why_no_memory(table, with_slot, need, key) or "about to be assigned"
    full = f"all {len(able)} agents {_with(need)} are full" if len(able) > 1 else f"agent {able[0].id} is full"
    slots = sum(agent.slots for agent in able)
    return f"waiting for a slot: {full} ({slots} slot{'s' if slots != 1 else ''}){'; ' if out else ''}{out}"


def _without_user(agents: list[Agent], need: SchedulingKey) -> str:
    """Explain work that one of these agents could run, if it had the user of its namespace; "" = none could."""
    unable = next((agent for agent in agents if fits(agent, need._replace(user=""))), None)
    if unable is None:
        return ""
    why = f"{unable.id}: {user_refusal(unable, need)}"
    return f"no agent can run it as {need.user}, the namespace's user ({why}); waiting for one that can"


def _lacking(agents: list[Agent], constraints: tuple[tuple[str, str], ...]) -> str:
    """Return what none of these agents has: a pod template, some labels, or all labels together."""
    missing = [(label, value) for label, value in constraints if not _any_has(agents, label, value)]
    if templates := named_by(missing):
        return f"pod template {templates[0]!r}"
    if volumes := docker_volumes.named_by(missing):
        return f"the volume {volumes[0]!r} (docker-volumes)"
    labels = _labels([f"{label}={value}" for label, value in missing or constraints])
    return labels if missing else f"all of {labels}"


def _demanded(table: Table, key: InstanceKey) -> str:
    """Return the labels that the policy of an instance's namespace demands, in brackets; "" = none."""
    run = table.rows.runs[key[0]]
    policy = table.rows.access.policy(run.project, run.namespace)
    labels = [f"{label}={value}" for label, value in policy.agents] if policy is not None else []
    return f" (the namespace policy requires {_labels(labels)})" if labels else ""


def _any_has(agents: list[Agent], label: str, value: str) -> bool:
    return any(agent.labels.get(label) == value for agent in agents)


def _labels(labels: list[str]) -> str:
    return f"the label{'s' if len(labels) > 1 else ''} {', '.join(labels)}"


def _with(need: SchedulingKey) -> str:
    labels = [f"{label}={value}" for label, value in need.constraints]
    return f"with executor {need.executor!r}" + (f" and {_labels(labels)}" if labels else "")


def _unavailable(agents: list[Agent], need: SchedulingKey) -> list[str]:
    """Return which of these agents get no work, and why."""
    lost = [agent.id for agent in agents if agent.lost]
    draining = [agent.id for agent in agents if agent.draining and not agent.lost]
    full = [agent.id for agent in agents if takes(agent) and not agent.slots]
    brief = [agent.id for agent in agents if takes(agent) and agent.slots and not lasts_for(agent, need)]
    why = "it must not be repeated (on_agent_lost) or has a workspace" if need.durable else "it cannot be fenced"
    ephemeral = f"ephemeral, and this work needs a durable agent, because {why}"
    found = (lost, "lost"), (draining, "draining"), (full, "out of disk space"), (brief, ephemeral)
    return [_are(names, what) for names, what in found if names]


def _are(names: list[str], what: str) -> str:
    return f"agent{'s' if len(names) > 1 else ''} {listed(names)} {'are' if len(names) > 1 else 'is'} {what}"


def agents_with(table: Table, executor: str) -> list[Agent]:
    """Return the agents that can get work of this executor: they are not lost, and its engine answers them."""
    return [agent for agent in table.rows.agents.values() if executor in agent.executors and not agent.lost]


def no_agent_has(table: Table, executor: str) -> str:
    """Return the message for an empty result of `agents_with`, with the executors that are ready."""
    ready = sorted({name for agent in table.rows.agents.values() if not agent.lost for name in agent.executors})
    return f"no agent has the {executor!r} executor ready (ready: {', '.join(ready) or 'none'})"
