"""One plan on the simulated cluster: its senders, its jobs, and an operator who retries what can be retried."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Final

from agent.runtable.apply import Applied
from agent.runtable.rows.model import AttemptState, Reason
from prime._file_events import event_body
from tests.chaos.mutants import Patch
from tests.chaos.watchers import functions, kernel, play
from tests.chaos.watchers.rows import jobs, oracle
from tests.chaos.watchers.rows.senders import Inbox, Steps
from tests.chaos.watchers.rows.stories import Delivery, Plan, plan_of
from tests.chaos.watchers.stories import MINUTE
from tests.days.warehouse.api import Refused

QUIET_S: Final = 3 * MINUTE  # without a change or a run, after which nothing more will happen


def outcome_of(seed: int) -> play.Outcome:
    """Play and judge a seed. Never raises: whatever goes wrong is the outcome."""
    return play.judged(Player(plan_of(seed)))


class Player(play.Player):
    """The cluster and the operator of a plan."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self._busy_s = 0.0
        super().__init__(plan.story)
        self._ledger = self._source.ledger
        self._note(str(plan))

    def _world(self) -> tuple[Inbox, jobs.Loads]:
        inbox = Inbox(self.record, self._now_s, self._rng, self.plan.place, self.plan.behind_s)
        self._loads = jobs.Loads(self.plan, inbox, self._rng, self._note)
        return inbox, self._loads

    def play(self) -> None:
        """See the base class."""
        inbox, agenda = self._source, self._cluster.agenda
        for delivery in self.plan.deliveries:
            for at_s, is_resend in ((delivery.at_s, False), (delivery.resent_s, True)):
                if at_s is not None:
                    agenda.at(round(1000 * at_s), partial(self._advance, inbox.send(delivery, is_resend=is_resend)))
            if delivery.edited_s is not None:
                edit = partial(inbox.edit_metadata, inbox.path_of(delivery), is_rewritten=delivery.is_rewritten)
                agenda.at(round(1000 * delivery.edited_s), edit)
            if delivery.by_hand_s is not None:
                self._at(delivery.by_hand_s, partial(self._run_by_hand, delivery))
        super().play()

    def _kernel(self) -> list[Patch]:
        return kernel.with_files(self._source)

    def _run_by_hand(self, delivery: Delivery) -> None:
        path = self._source.path_of(delivery)
        if path in self._source.files:
            event = event_body(functions.file_of(self._source.version(path)))
            self._note(f"the operator runs {path}")
            self._call("submitRun", {"params": {"event": event}}, job="job")

    def judge(self) -> Counter[str]:
        """See the base class."""
        return Counter(f"{oracle.verdict(self.plan, self._ledger, one)} deliveries" for one in self.plan.deliveries)

    def _advance(self, steps: Steps) -> None:
        if (wait_s := next(steps, None)) is not None:
            agenda = self._cluster.agenda
            agenda.at(agenda.now + round(1000 * wait_s), partial(self._advance, steps))

    def _note(self, text: str) -> None:
        super()._note(text)
        if text.startswith("warning: "):
            self._ledger.warned.add(oracle.name_in(text))
            if "`settle`" in text:
                self._ledger.called_stalled.add(oracle.name_in(text))

    def _committed(self, applied: Applied) -> None:
        super()._committed(applied)
        for run in (finished.run for finished in applied.finished if not finished.run.job.endswith("--watch")):
            self._busy_s = self._now_s()
            for attempt in run.instances[0].attempts:
                if attempt.state is AttemptState.SKIPPED or attempt.reason is Reason.EXECUTOR_ERROR:
                    self._note(f"run {run.id[:8]}: {attempt.message}")
                    self._ledger.stopped.update(oracle.names_in(attempt.message))

    def _deploy(self) -> None:
        files = jobs.files(self.plan, self._source, next(self._numbers))
        self._call("putProject", {"namespaces": {"n": {}}})
        self._call("applyJobs", {"specs": files}, namespace="n")

    def _look(self) -> None:
        """Retry the failed events once the job is mended, except those whose file is gone."""
        self._at(self._now_s() + MINUTE, self._look)
        events = self._simulation.problems()["failed_events"]
        self._ledger.failed = {name for event in events for name in oracle.names_in(event["event"])}
        failed = {event["run"] for event in events} - self._loads.without_file
        if not self._work.broken:
            for run_id in sorted(failed):
                self._retry(run_id)
        listed_s = max((at_s for at_s, _is_first in self._ledger.listings), default=0.0)
        is_working = any(not run.job.endswith("--watch") for run in self._cluster.table.rows.runs.values())
        is_waiting = any(one.is_alive and one.watcher.waiting for one in self._work.processes.values())
        if failed or is_working or is_waiting or self._source.now_s() - listed_s > MINUTE:
            self._busy_s = self._now_s()

    def _retry(self, run_id: str) -> None:
        """Retry a failed event, or dismiss it if prime says that its file has been replaced."""
        try:
            self._call("retryRun", run=run_id)
        except Refused as refused:
            if refused.code != "older_file":
                raise
            self._call("dismissTicks", {"project": "shop", "runs": [run_id], "reason": "replaced"})

    def _has_ended(self) -> bool:
        is_quiet = self._now_s() > max(self.story.end_s + MINUTE, self._busy_s) + QUIET_S
        return is_quiet or self._now_s() > self.story.end_s + play.RECOVERY_S
