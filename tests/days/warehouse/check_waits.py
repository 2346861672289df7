"""The check that no run waits for something that cannot come. It compares `run explain` with the model."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from tests.days.warehouse.api import Api
from tests.days.warehouse.check_results import ticks_of
from tests.days.warehouse.check_starts import replay_of, runs_of
from tests.days.warehouse.model import NEVER, Model, Wrong
from tests.days.warehouse.specs import COMMAND
from tests.days.warehouse.timetables import ms_of, short

RULE: Final = "no run waits for what cannot come"
ENDED: Final = ("failed", "upstream_failed", "cancelled", "skipped")


class Waits:
    """The waits of all runs. A wait is wrong only if two looks in a row find it so: prime needs a moment to react."""

    def __init__(self, model: Model, api: Api) -> None:
        self._model, self._api = model, api
        self.suspects: set[str] = set()

    async def look(self) -> list[Wrong]:
        """Return the waits without an end."""
        queued, found = await self._api.runs(state="queued"), {}
        for run in queued:
            table = self._model.named(run["job"]).table
            waits = any(gate["state"] == "waiting" for gate in run["gates"])
            for upstream, text in await (self._of_gates(run) if waits else self._of_place(run, table, queued)):
                load = self._model.load(run["id"], table, ms_of(run["scheduled_at"]))
                found[f"{load} {text}"] = [table, *(job.table for job in self._model.followed(upstream, load.tick))]
        before, self.suspects = self.suspects, set(found)
        return [Wrong(RULE, text, *tables) for text, tables in found.items() if text in before]

    async def _of_gates(self, run: Any) -> list[tuple[str, str]]:
        found: list[tuple[str, str]] = []
        if not any(gate["kind"] == "ticks" and gate["state"] == "waiting" for gate in run["gates"]):
            return found
        for gate in (await self._api("explainRun", run=run["id"]))["gates"]:
            if gate["kind"] != "ticks" or gate["state"] != "waiting":
                continue
            for awaited in gate["awaited"]:
                table, tick = self._model.named(awaited["job"].rpartition("/")[2]).table, ms_of(awaited["scheduled_at"])
                if awaited["state"] == "missing" and (why := await self._never_comes(run, table, tick)):
                    found.append((table, f"waits for {table}[{short(tick)}], {why}"))
        return found

    async def _never_comes(self, run: Any, table: str, tick: int) -> str:
        """Return why a tick without a run will get none, "" if it may."""
        model = self._model
        chain = model.followed(table, tick)
        if any(job.paused(min(tick, ms_of(run["created_at"])), NEVER, "deleted") for job in chain):
            return ""
        if tick > ms_of(run["created_at"]):  # if a new schedule has dropped it since, the next tick stands for it
            tick = next(iter(model.between(table, tick - 1, NEVER)), tick)
        if not model.is_tick(table, tick):
            return "which is no tick of that job"
        if tick > model.now():
            return ""
        replay = await replay_of(model, self._api, run)
        if replay and len(replay["jobs"]) > 1:
            return ""  # it waits for the runs of its own replay
        if model.partition(table, tick).is_there:
            return "which has succeeded"
        if run["origin"] != "schedule" or any(job.paused(tick, NEVER, "disabled", "external") for job in chain):
            return ""  # an operator has to act
        for follower, job in pairwise(chain):
            runs = await runs_of(model, self._api, job.table, tick)
            if runs and all(one["state"] in ENDED for one in runs):
                if await self._is_due(follower.table, job.table, tick):
                    break
                return f"and the tick of {job.table} that it follows is {runs[0]['state']}"
            if runs:
                break  # it has its run, whatever has become of the ticks above it since
        is_punctual = len(chain) == 1 and not any(spec.catch_up for _since, spec in chain[0].versions)
        return "which is past" if is_punctual else ""

    async def _is_due(self, table: str, followed: str, tick: int) -> bool:
        """Return whether an earlier success of the followed tick has made a tick due. It then gets its run."""
        if self._model.partition(followed, tick).since == NEVER:
            return False
        return bool((await ticks_of(self._model, self._api))[table, tick]["state"] == "due")

    async def _of_place(self, run: Any, table: str, queued: list[Any]) -> list[tuple[str, str]]:
        """Find a run that is held only by later runs whose commands wait, perhaps for its result."""
        job = self._model.jobs[table]
        if not any(spec.command for _since, spec in job.versions) or not _is_held(run):
            return []
        others = [one for one in queued + await self._api.runs(state="running") if one["job"] in job.names]
        others = [one for one in others if not _is_held(one)]
        if others and all(
            _awaits_command(one) and ms_of(one["scheduled_at"]) > ms_of(run["scheduled_at"]) for one in others
        ):
            told = (await self._api("explainRun", run=run["id"]))["explanations"]
            if not any(one["why"].startswith("waiting for repair") for one in told):  # which replaces it
                return [(table, "waits for the place of a later run that only waits for its command")]
        return []


def _is_held(run: Any) -> bool:
    idle = all(instance["state"] not in ("scheduled", "running") for instance in run["instances"])
    return run["state"] == "queued" and idle and all(gate["state"] != "waiting" for gate in run["gates"])


def _awaits_command(run: Any) -> bool:
    states = [instance["state"] for instance in run["instances"] if instance["name"] == COMMAND]
    return run["state"] == "running" and states not in ([], ["success"], ["failed"], ["skipped"], ["cancelled"])
