"""One plan on the simulated cluster: its senders, its jobs, and an operator who retries what can be retried."""

from __future__ import annotations

import json
from collections import Counter
from functools import partial
from typing import Final

from agent.runtable.apply import Applied
from agent.worker.event_files import EventFiles
from prime import _file_stalls
from prime._contract import WARNINGS_FACT
from prime._file_listing import File
from tests.chaos.mutants import patched
from tests.chaos.watchers import functions, play
from tests.chaos.watchers.rows import jobs, oracle
from tests.chaos.watchers.rows.senders import Content, Inbox, Steps
from tests.chaos.watchers.rows.stories import Plan, plan_of
from tests.chaos.watchers.stories import MINUTE

QUIET_S: Final = 3 * MINUTE  # without a change or a run, after which nothing more will happen


def outcome_of(seed: int) -> play.Outcome:
    """Play and judge a seed. Never raises: whatever goes wrong is the outcome."""
    return play.judged(Player(plan_of(seed)))


class _Writes:
    """inotify for a simulated inbox."""

    def __init__(self, inbox: Inbox) -> None:
        self._inbox = inbox
        self._watched: list[tuple[Content, int]] = []

    def watch(self, path: str) -> int | None:
        if (content := self._inbox.files.get(path)) is None:
            return None
        self._watched.append((content, content.writes))
        return len(self._watched) - 1

    def forget(self, watch: int) -> None:
        pass

    def written(self) -> set[int]:
        return {watch for watch, (content, writes) in enumerate(self._watched) if content.writes > writes}


class Player(play.Player):
    """The cluster and the operator of a plan."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self._busy_s = 0.0
        super().__init__(plan.story)
        self._ledger = self._source.ledger
        self._note(str(plan))

    def _world(self) -> tuple[Inbox, jobs.Loads]:
        inbox = Inbox(self.record, self._now_s, self._rng, is_bucket=self.plan.in_bucket)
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
                agenda.at(round(1000 * delivery.edited_s), partial(inbox.edit_metadata, inbox.path_of(delivery)))

        async def look_at(_files: EventFiles, path: str) -> File | None:
            return functions.file_of(inbox.version(path)) if path in inbox.files else None

        def ending_of(file: File, size: int, *, may_grow: bool = False) -> bytes | None:
            if file.path not in inbox.files or (inbox.version(file.path).size != file.size and not may_grow):
                return None
            content = inbox.files[file.path]
            return f"{content.inode} {''.join(content.rows)[:size]}".encode()

        disk = [(_file_stalls, "ending_of", ending_of), (_file_stalls, "Writes", partial(_Writes, inbox))]
        with patched([(EventFiles, "_look_at", look_at), *disk]):
            super().play()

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
                for warning in attempt.facts.get(WARNINGS_FACT, "").splitlines():
                    self._note(f"warning: {warning}")

    def _deploy(self) -> None:
        specs = jobs.specs(self.plan, self._source, next(self._numbers))
        files = [{"path": f"{spec['name']}/job.yaml", "yaml": json.dumps(spec)} for spec in specs]
        self._call("putProject", {"namespaces": {"n": {}}})
        self._call("applyJobs", {"specs": files}, namespace="n")

    def _look(self) -> None:
        """Retry the failed events once the job is mended, except those whose file is gone."""
        self._at(self._now_s() + MINUTE, self._look)
        failed = {event["run"] for event in self._simulation.problems()["failed_events"]} - self._loads.without_file
        if not self._work.broken:
            for run_id in sorted(failed):
                self._call("retryRun", run=run_id)
        listed_s = max((at_s for at_s, _is_first in self._ledger.listings), default=0.0)
        is_working = any(not run.job.endswith("--watch") for run in self._cluster.table.rows.runs.values())
        if failed or is_working or self._source.now_s() - listed_s > MINUTE:
            self._busy_s = self._now_s()

    def _has_ended(self) -> bool:
        is_quiet = self._now_s() > max(self.story.end_s + MINUTE, self._busy_s) + QUIET_S
        return is_quiet or self._now_s() > self.story.end_s + play.RECOVERY_S
