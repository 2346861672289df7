"""How an attempt's end decides what happens to its files, and how its files change that end."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from msgspec.structs import replace

from agent.replication.replica import Replica
from agent.runtable.rows.messages import joined, message_of
from agent.runtable.rows.model import Reason
from agent.runtable.runs.lifecycle import LOST
from agent.worker.attempt import EndNote, LocalAttempt
from agent.worker.file_saves import FileSaves, Saved, is_last_work
from agent.worker.file_starts import place_of
from agent.worker.kept_files.messages import for_local_run
from agent.worker.lost_files import FileCheck, Leftovers, is_final_reader
from prime._contract import EDITED_FACT, RUN_IS_DONE


@dataclass(frozen=True, slots=True)
class FileEnds:
    """The two steps around an attempt's check for lost files."""

    replica: Replica
    saves: FileSaves

    def close_check(
        self, attempt: LocalAttempt, note: EndNote, artifacts: Collection[str], *, is_rebooted: bool
    ) -> EndNote:
        """Tell an attempt's check how it ended, or drop the check if there is nothing to find.

        is_rebooted: the host has restarted since the attempt began, so its files may be torn.
        """
        check, attempt.file_check = attempt.file_check, None
        run = self.replica.table.rows.runs.get(attempt.run_id)
        instance = run.instance(attempt.instance) if run is not None else None
        if check is None or run is None or instance is None:
            return note
        is_skipped = note.reason == Reason.EXIT_CODE and note.exit_code in instance.plan.skip_exit_codes
        check.is_finished = note.reason is None or (is_skipped and check.holds and not check.is_shared)
        if is_rebooted and check.keep:
            lost = replace(note, reason=Reason.AGENT_LOST, by_itself=False)
            return lost.with_message("its host restarted before its files were saved") if check.is_finished else note
        if not check.is_finished:
            if is_rebooted or note.started_at_ms is None or check.is_shared or not check.holds:
                return note
            check.discards_new_files = note.reason in LOST or self.saves.store.backend.has_succeeded(place_of(run))
        check.exempt = artifacts
        check.started_at_ms = note.started_at_ms
        check.is_final = check.workdir is not None and is_final_reader(run, attempt.instance)
        attempt.file_check = check
        return note

    async def with_files(self, attempt: LocalAttempt, note: EndNote, check: FileCheck, left: Leftovers) -> EndNote:
        """Return the end of an attempt once its changes are saved or held."""
        saved = await self.saves.save(attempt, check, left) if check.holds else Saved(left.error)
        attempt.warnings += (saved.warning,) if saved.warning else ()
        if saved.is_stale:
            lost = replace(note, reason=Reason.AGENT_LOST, by_itself=False)
            return lost.with_message("its agent was lost before its files were saved") if left.is_finished else note
        if not saved.error:
            return note
        run = self.replica.table.rows.runs.get(attempt.run_id)
        is_done = left.is_finished and run is not None and is_last_work(run, attempt.instance)
        facts = {**note.facts, "result": "unknown"}  # nothing may repeat the work automatically
        facts[EDITED_FACT] = RUN_IS_DONE if is_done else "true"
        note = replace(note, reason=Reason.EXECUTOR_ERROR if left.is_finished else note.reason, facts=facts)
        error = for_local_run(saved.error) if self.saves.store.backend.is_local else saved.error
        return note.with_message(joined(attempt.without_secrets(error).removesuffix("."), message_of(note)))
