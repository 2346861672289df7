"""The users of the project: they do all that the API offers, and note in the model what it has accepted."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from tests.days.warehouse.api import Api, Refused
from tests.days.warehouse.model import NEVER, Job, Load, Model, Pause
from tests.days.warehouse.projects import POOL, Author
from tests.days.warehouse.specs import COMMAND, LISTER, PROJECT, TASK, Spec, document
from tests.days.warehouse.timetables import DAY, moment, ms_of, rfc3339, short

NAMESPACES: Final = ("raw", "marts")
JOBS_MAX: Final = 8
UNSUCCESSFUL: Final = ("failed", "failed", "upstream_failed", "cancelled")
ACTIVE: Final = ("queued", "running")
WHY: Final = {"reason": "a user wants it"}


class Users:
    """All of them. They act one after the other. repeated: retried and cleared runs, as they were before."""

    def __init__(self, model: Model, api: Api, seed: int, followers: float | None, *, revisions: bool) -> None:
        self._model, self._api, self._rng = model, api, random.Random(f"{seed} users")
        today = moment(model.now()).date()
        self._author = Author(random.Random(f"{seed} jobs"), today, workspaces=seed % 6 == 5, followers=followers)
        self._pipelines: list[str] = []
        self._has_steps = seed % 4 == 2  # then every second job has them
        self._backfills = random.Random(f"{seed} backfills")  # apart, so that a seed keeps its other choices
        self._revisions, self._revised = random.Random(f"{seed} revisions"), 0.15 if revisions else 0
        self._rollbacks = random.Random(f"{seed} rollbacks")
        self.repeated: list[Any] = []
        self._weights = [
            weight * random.Random(f"{seed} {action.__name__}").choice([0, 1, 1, 3])
            for action, (weight, _routes) in ACTIONS.items()
        ]

    async def begin(self) -> None:
        """Apply the project and its first jobs."""
        config = {f"pool.{POOL}": "2", "dependency.poke_interval": "3h"}
        await self._api("putProject", {"config": config, "namespaces": {name: {} for name in NAMESPACES}})
        for _ in range(self._rng.randint(4, 6)):
            await self.add()

    async def act(self) -> None:
        """Do something. Each seed has its own habits. A pause of a job ends after some days."""
        now = self._model.now()
        for job in self._model.jobs.values():
            if job.paused(now, now, "disabled", "deleted", "external") and self._rng.random() < 0.15:
                await self.resume(job)
        (action,) = self._rng.choices(list(ACTIONS), self._weights)
        await action(self)
        await self._revise()

    async def burst(self, rng: random.Random, pause: Callable[[int], Awaitable[None]]) -> None:
        """Do several things that leave work unfinished. pause: waits for so many half hours."""
        self._rng = rng
        for _ in range(rng.randint(4, 12)):
            await pause(rng.randint(1, 6))
            await rng.choice(HECTIC)(self)
            await self._revise()
            self.repeated.clear()

    async def stir(self, pause: Callable[[int], Awaitable[None]]) -> None:
        """Start some work and change some data, but stop no schedule. pause: as for `burst`."""
        for _ in range(self._rng.randint(1, 4)):
            await pause(1)
            for action in self._rng.choices([self.replay, self.replay, self.repair, self.mark, self.clear], k=2):
                await action()
                await asyncio.sleep(5)
            self.repeated.clear()

    async def resume_all(self) -> None:
        """Apply and enable all jobs."""
        for job in self._model.jobs.values():
            if not self._is_applied(job):
                await self.resume(job)
        for job in self._model.jobs.values():
            await self.resume(job)

    # -- choices and requests ----------------------------------------------------------------------------------------

    def _chance(self, share: float) -> bool:
        return self._rng.random() < share

    def _is_applied(self, job: Job) -> bool:
        return not job.paused(self._model.now(), NEVER, "deleted")

    def _job(self) -> Job:
        return self._rng.choice([job for job in self._model.jobs.values() if self._is_applied(job)])

    def _period(self, job: Job) -> tuple[int, int]:
        """Return the first and the last of some recent ticks."""
        now = self._model.now()
        ticks = self._model.between(job.table, now - 6 * DAY, now) or [now - now % DAY]
        first = self._rng.randrange(len(ticks))
        return ticks[first], ticks[min(len(ticks) - 1, first + self._rng.choice([0, 0, 1, 3]))]

    async def _run(self, *states: str, **query: str) -> Any:
        """Return a recent run in one of these states, or None."""
        for state in self._rng.sample(states, len(states)):
            if runs := await self._api.runs(state=state, limit=self._rng.choice([1, 2, 6]), **query):
                return runs[-1]
        return None

    def _load(self, run: Any) -> Load:
        return self._model.load(run["id"], self._model.named(run["job"]).table, ms_of(run["scheduled_at"]))

    async def _ask(self, about: Job | Load | None, operation: str, sent: Any = None, /, **path: str) -> Any:
        """Send a request that prime may refuse. Return the response, or None."""
        words = {key: value for key, value in {**path, **(sent or {})}.items() if key not in ("reason", "run", "spec")}
        text = f"{operation} {about if isinstance(about, Load) else ''} {words or ''}".replace("  ", " ")
        try:
            response = await self._api(operation, sent, **path)
        except Refused as refused:
            self._model.tell(about.table if about else "", f"{text} is refused: {refused.code}")
            return None
        self._model.tell(about.table if about else "", text, lasting=isinstance(about, Job))
        return response

    # -- jobs --------------------------------------------------------------------------------------------------------

    def _file(self, job: Job, spec: Spec) -> dict[str, str]:
        names = {one.table: one.name for one in (*self._model.jobs.values(), job)}
        return {"path": f"{job.name}/job.yaml", "yaml": json.dumps(document(spec, names))}

    async def _apply(self, job: Job, spec: Spec) -> None:
        spec = replace(spec, steps=self._has_steps and int(spec.table[1:]) % 2 == 0)
        self._model.specs[spec.table, spec.version] = spec
        file, asked = self._file(job, spec), self._model.now()
        await self._api.apply(file, job.namespace)
        self._model.tell(job.table, f"apply {job.table}: {self._news(job, spec)}", lasting=True)
        self._model.applied(job, spec, asked)

    def _news(self, job: Job, spec: Spec) -> str:
        """Return the keys of a version that differ from those of the one before."""
        names = {one.table: one.name for one in (*self._model.jobs.values(), job)}
        old, new = (
            {} if one is None else _told(document(one, names)) for one in (job.spec if job.versions else None, spec)
        )
        news = [f"{key} {new.get(key, 'none')}" for key in {**old, **new} if old.get(key) != new.get(key)]
        return "; ".join([f"version {spec.version}", *news])

    async def add(self) -> None:
        """Apply a new job."""
        if len(self._model.jobs) < JOBS_MAX:
            spec = self._author.new()
            await self._apply(Job(spec.table, [f"{spec.table}-a"], self._rng.choice(NAMESPACES)), spec)

    async def change(self) -> None:
        """Apply another version of a job, and sometimes roll that back."""
        job = self._job()
        before = job.spec
        await self._apply(job, replace(self._author.changed(before), version=self._next_version(job)))
        if self._rollbacks.random() < 0.15:
            await asyncio.sleep(2)
            asked = self._model.now()
            if (back := await self._ask(job, "rollBack", {})) and back["restored"] == [job.name]:
                self._model.applied(job, before, asked)

    def _next_version(self, job: Job) -> int:
        return 1 + max(version for table, version in self._model.specs if table == job.table)

    async def _revise(self) -> None:
        """Perhaps declare the past ticks of a job wrong."""
        if self._revisions.random() < self._revised:
            await asyncio.sleep(2)  # the checks of the action before see the job as it was
            job = self._revisions.choice([job for job in self._model.jobs.values() if self._is_applied(job)])
            spec = replace(job.spec, version=self._next_version(job))
            await self._apply(job, self._author.revised(spec, moment(self._model.now()).date()))
            self._model.counts["revisions"] += 1

    async def move(self) -> None:
        """Move a job to the other namespace."""
        job = self._job()
        job.namespace = NAMESPACES[job.namespace == NAMESPACES[0]]
        await self._apply(job, job.spec)

    async def rename(self) -> None:
        """Rename a job, perhaps back, and change the files that name it."""
        job = self._job()
        name = f"{job.table}-{self._rng.choice([letter for letter in 'abc' if letter != job.name[-1]])}"
        if await self._ask(job, "renameJob", {"name": name}, job=job.name):
            job.names.append(name)
            for other in self._model.jobs.values():
                if job.table in other.spec.upstreams and self._is_applied(other):
                    await self._apply(other, other.spec)

    async def delete(self) -> None:
        """Delete a job. It is applied again later."""
        job, asked = self._job(), self._model.now()
        others = [one for one in self._model.jobs.values() if one is not job and self._is_applied(one)]
        if others and await self._ask(job, "deleteJob", namespace=job.namespace, job=job.name):
            job.pauses.append(Pause("deleted", asked))

    async def disable(self) -> None:
        """Disable a schedule, or give it to another scheduler."""
        job, external, asked = self._job(), self._chance(0.25), self._model.now()
        if await self._ask(job, "disableSchedules", {"jobs": [job.name], "external": external, **WHY}):
            job.pauses.append(Pause("external" if external else "disabled", asked))

    async def enable(self) -> None:
        """Enable a schedule, which may have disabled itself."""
        await self.resume(self._job())

    async def resume(self, job: Job) -> None:
        """Apply a job again. Unless it was deleted, enable its schedule too."""
        was_applied = self._is_applied(job)
        await self._apply(job, job.spec)
        if was_applied and await self._ask(job, "enableSchedules", {"jobs": [job.name]}):
            job.resume(self._model.now(), "disabled", "external")

    # -- runs --------------------------------------------------------------------------------------------------------

    async def cancel(self) -> None:
        """Cancel a run."""
        if run := await self._run(*ACTIVE):
            await self._ask(self._load(run), "cancelRun", {"assume_stopped": True}, run=run["id"])

    async def retry(self) -> None:
        """Retry what has failed of a run."""
        if run := await self._run(*UNSUCCESSFUL):
            await self._again(run, "retryRun", {"older": True}, whole=False)

    async def retry_all(self) -> None:
        """Retry all instances of a run."""
        if run := await self._run("success", "failed", "skipped"):
            await self._again(run, "retryRun", {"only_failed": False, "older": True}, whole=True)

    async def retry_several(self) -> None:
        """Retry the failed runs of a job."""
        job = self._job()
        if runs := await self._api.runs(job=job.name, state="failed", limit=3):
            await self._ask(job, "retryRuns", {"runs": [run["id"] for run in runs], "older": True}, job=job.name)

    async def retry_latest(self) -> None:
        """Repeat a run with the job as it is applied."""
        run = await self._run(*UNSUCCESSFUL, "success")
        response = run and await self._ask(self._load(run), "retryRun", {"latest": True, "older": True}, run=run["id"])
        if response and run["id"] in self._model.manual:
            self._model.manual[response["run"]["id"]] = False

    async def clear(self) -> None:
        """Clear a run, its task, or the hook that lists its values."""
        listing = [job.name for job in self._model.jobs.values() if job.spec.for_each == "listed"]
        query = {"job": self._rng.choice(listing)} if listing and self._chance(0.5) else {}
        if run := await self._run("success", "success", "failed", "skipped", **query):
            bodies: list[dict[str, Any]] = [{}, {"task": True}, {"only_failed": True}]
            if any(instance["name"] == LISTER for instance in run["instances"]):
                bodies += [{"instances": [LISTER], "downstream": True}] * 2
            body = self._rng.choice(bodies)
            await self._again(run, "clearRun", body | {"older": True}, whole="only_failed" not in body)

    async def _again(self, run: Any, operation: str, body: dict[str, Any], *, whole: bool) -> None:
        load = self._load(run)
        if await self._ask(load, operation, body, run=run["id"]):
            self._started_again(load, run["state"], whole=whole)
            self.repeated.append(run)

    def _started_again(self, load: Load, state: str, *, whole: bool) -> None:
        self._model.partition(load.table, load.tick).skipped |= state == "skipped"
        self._model.unchecked[load.run] = None
        if whole:
            self._model.expect_again(load)

    async def clear_period(self) -> None:
        """Clear the runs of some ticks."""
        job = self._job()
        start, end = map(rfc3339, self._period(job))
        response = await self._ask(job, "clearPeriod", {"start": start, "end": end, "older": True}, job=job.name)
        for run in response["runs"] if response else ():
            if run["left"] is None:
                load = self._model.load(run["run"], job.table, ms_of(run["scheduled_at"]))
                self._started_again(load, run["state"], whole=True)

    async def mark(self) -> None:
        """Set the result of a run, or of one of its instances."""
        run = await self._run(*ACTIVE, *UNSUCCESSFUL, "success")
        if not run:
            return
        load, names = self._load(run), [instance["name"] for instance in run["instances"]]
        state = "failed" if run["state"] == "success" or self._chance(0.2) else "success"
        instance = self._rng.choice([None, *(name for name in names if name in (TASK, COMMAND))])
        body = {"state": state, "instance": instance if run["state"] in ACTIVE else None, "assume_stopped": True}
        if load.began == NEVER and (window := (await self._api("showRun", run=run["id"]))["window"]):
            load.window = ms_of(window["start"]), ms_of(window["end"])  # no task has reported it
        if not await self._ask(load, "markInstance", {**body, **WHY}, run=run["id"]):
            return
        if run["state"] == "success":
            load.complete = load.vouched = False  # its data is bad
            self._model.touch(load)
        elif state == "success":
            load.ready |= body["instance"] != TASK
            if body["instance"] != COMMAND:
                load.vouched = True
                self._model.touch(load)

    async def note(self) -> None:
        """Add a note to a run."""
        if run := await self._run("success", *UNSUCCESSFUL):
            await self._ask(self._load(run), "noteRun", {"note": "seen"}, run=run["id"])

    async def report(self) -> None:
        """Report a tick that another scheduler has run."""
        now = self._model.now()
        external = [job for job in self._model.jobs.values() if job.paused(now, now, "external")]
        job = self._rng.choice(external) if external else self._job()
        tick, state = self._period(job)[1], self._rng.choice(["success"] * 4 + ["failed", "skipped"])
        body = {"scheduled_at": rfc3339(tick), "state": state}
        if await self._ask(job, "importRun", body, job=job.name) and state == "success":
            partition = self._model.partition(job.table, tick)
            partition.since, partition.last = min(partition.since, now), None

    async def run_by_hand(self) -> None:
        """Run a job, a pipeline or a file for the time of a tick. No such run counts for the tick."""
        job, checks = self._job(), self._chance(0.3)
        body = {"scheduled_at": rfc3339(self._period(job)[0])}
        kind = self._rng.choice(["submitRun", "submitPipeline", "submitFile"])
        more = {
            "submitRun": {"check_dependencies": checks},
            "submitPipeline": {"scope": self._rng.choice(["upstream", "downstream"])},
            "submitFile": {"spec": self._file(job, job.spec)},
        }[kind]
        response = await self._ask(job, kind, {**body, **more}, job=job.name, namespace=job.namespace)
        if response and kind == "submitPipeline":
            self._pipelines.append(response["pipeline"]["id"])
            self._model.manual |= {run["id"]: False for run in response["pipeline"]["runs"]}
            if checks:
                await self._ask(None, "cancelPipeline", pipeline=self._pipelines[-1])
        elif response:
            self._model.manual[response["run"]["id"]] = checks and kind == "submitRun"

    async def retry_pipeline(self) -> None:
        """Retry the last pipeline."""
        if self._pipelines:
            await self._ask(None, "retryPipeline", pipeline=self._pipelines[-1])

    # -- replays and limits ------------------------------------------------------------------------------------------

    async def replay(self) -> None:
        """Replay some ticks."""
        job, rng = self._job(), self._rng
        start, end = map(rfc3339, self._period(job))
        options = {"downstream": 0.4, "reverse": 0.1, "stop_on_failure": 0.1}
        body: dict[str, Any] = {key: True for key, share in options.items() if self._chance(share)}
        body |= rng.choice([{}, {}, {"parallel": 3}, {"reprocess": "failed"}, {"reprocess": "none"}])
        body |= {"check_dependencies": False} if self._chance(0.2) else {}
        body |= {"project": PROJECT, "job": job.name, "start": start, "end": end}
        if response := await self._ask(job, "createReplay", body):
            self._model.replays[response["replay"]["id"]] = response["replay"]

    async def steer_replay(self) -> None:
        """Cancel a replay, or resume one that has ended."""
        replays = (await self._api("listReplays", {"limit": 3}))["replays"]
        if open_ones := [replay for replay in replays if replay["state"] != "success"]:
            replay = self._rng.choice(open_ones)
            operation, body = ("resumeReplay", {"failed": True}) if replay["finished_at"] else ("cancelReplay", {})
            runs = await self._api.runs(replay=replay["id"]) if replay["repair"] and replay["finished_at"] else []
            for run in (run for run in reversed(runs) if run["state"] in UNSUCCESSFUL):  # the newest of a tick counts
                await self._keep(run["id"], [one["name"] for one in run["instances"] if one["state"] == "success"])
            await self._ask(self._model.named(replay["job"]), operation, body, replay=replay["id"])

    async def repair(self) -> None:
        """Repair everything, or a job and the ticks below it. Perhaps backfill some days too."""
        body: dict[str, Any] = {key: True for key in ("stale", "older") if self._chance(0.4)}
        await self.start_repair(body | ({"project": PROJECT, "jobs": [self._job().name]} if self._chance(0.5) else {}))
        if self._backfills.random() < 0.5:
            await self.start_repair(self._backfill())

    def _backfill(self) -> dict[str, Any]:
        """Return a request for some recent days, of all jobs or of one with its neighbours."""
        rng, today = self._backfills, moment(self._model.now()).date()
        first = today - timedelta(days=rng.randint(1, 8))
        days = {"from": str(first), "to": str(first + timedelta(days=rng.randint(0, 4))), "again": rng.random() < 0.25}
        names = [job.name for job in self._model.jobs.values() if self._is_applied(job)]
        options = {key: rng.random() < 0.5 for key in ("upstream", "downstream", "older", "stale")}
        return {"project": PROJECT, "jobs": rng.choice([[], [rng.choice(names)]]), "backfill": days, **options}

    async def start_repair(self, body: dict[str, Any]) -> Any:
        """Start a repair, and return the response."""
        if "backfill" in body and (with_gaps := await self._jobs_with_added_ticks(body)):
            body = body | {"project": PROJECT, "except": with_gaps}
        response = await self._api("startRepair", body)
        self._model.tell("", f"startRepair {body}")
        for replay in response["repair"]["replays"] if response["repair"] else ():
            self._model.replays[replay] = (await self._api("showReplay", replay=replay))["replay"]
        for tick in response["plan"]["ticks"] + response["plan"]["left_out"]:
            table, at_ms = self._model.named(tick["job"]).table, ms_of(tick["scheduled_at"])
            verb = "leaves out" if "reason" in tick else "runs"
            self._model.tell(table, f"the repair {verb} {table}[{short(at_ms)}]: {tick['why']}")
            if tick.get("keeps"):
                await self._keep(tick["run"], tick["keeps"])
            elif "keeps" in tick:  # an earlier repair may have planned otherwise, and never run it
                self._model.partition(table, at_ms).kept = None
        return response

    async def _jobs_with_added_ticks(self, backfill: dict[str, Any]) -> list[str]:
        """Return the jobs in which a backfill would add ticks. The model knows only those of timetables."""
        plan = (await self._api("planRepair", backfill))["plan"]
        found = set()
        for tick in plan["ticks"] + plan["left_out"]:
            if not self._model.is_tick(self._model.named(tick["job"]).table, ms_of(tick["scheduled_at"])):
                found.add(tick["job"])
        return sorted(found)

    async def _keep(self, run_id: str, names: list[str]) -> None:
        """Note what the next run of a tick takes over from this one, as far as that was really done."""
        run = (await self._api("showRun", run=run_id))["run"]
        old = self._load(run)
        kept = {instance["item"] or "" for instance in run["instances"] if instance["name"] in names}
        new = replace(old, began=NEVER, loaded=old.loaded & kept, read=dict(old.read), ready=COMMAND in names)
        new.versions = dict(old.versions)
        self._model.partition(old.table, old.tick).kept = new

    async def dismiss(self) -> None:
        """Dismiss a problem, or a group of stale ticks."""
        listed, stale = await self._api("listProblems"), self._chance(0.2)
        if groups := listed["stale" if stale else "problems"]:
            body = {"problems": [self._rng.choice(groups)["id"]], "seen": listed["index"], **WHY}
            self._model.dismissed |= bool(await self._ask(None, "dismissTicks", body)) and stale

    async def limit(self) -> None:
        """Change a pool or a limit, or drain an agent for a moment."""
        match self._rng.randrange(4):
            case 0:
                await self._ask(None, "setPool", {"slots": self._rng.choice([2, 3]), **WHY}, pool=POOL)
            case 1:
                await self._ask(None, "resetPool", pool=POOL)
            case 2:
                limits = [{"finished_keep": 2 * 86_400}, {"replay_percent": 25}, {"held_max": 100}]
                await self._ask(None, "setLimits", self._rng.choice(limits))
            case _:
                await self._ask(None, "drainAgent", {"on": self._chance(0.5)}, agent="a2")


def _told(file: dict[str, Any]) -> dict[str, str]:
    """Return the keys of a job file that matter for a story."""
    task = {
        key: value
        for key, value in (file.get("task") or file["steps"][TASK]).items()
        if key not in ("name", "executor", "config")
    }
    hooks = {"hooks": [hook["instance"] for hook in file["hooks"]]} if "hooks" in file else {}
    told = ("name", "schedule", "window", "dependencies", "metadata")
    keys = {key: file[key] for key in (*told, "revision", "revision_since") if key in file}
    return {
        key: json.dumps(value).replace('"', "")
        for key, value in (keys | task | hooks | file.get("behavior", {})).items()
    }


ACTIONS: Final[dict[Callable[[Users], Awaitable[None]], tuple[int, tuple[str, ...]]]] = {
    Users.add: (1, ("putProject", "deploy")),
    Users.change: (8, ("deploy", "rollBack")),
    Users.move: (1, ("deploy",)),
    Users.rename: (3, ("renameJob",)),
    Users.delete: (1, ("deleteJob",)),
    Users.disable: (2, ("disableSchedules",)),
    Users.enable: (1, ("enableSchedules",)),
    Users.cancel: (2, ("cancelRun",)),
    Users.retry: (8, ("retryRun",)),
    Users.retry_all: (1, ("retryRun",)),
    Users.retry_several: (1, ("retryRuns",)),
    Users.retry_latest: (3, ("retryRun",)),
    Users.clear: (4, ("clearRun",)),
    Users.clear_period: (1, ("clearPeriod",)),
    Users.mark: (4, ("markInstance",)),
    Users.note: (1, ("noteRun",)),
    Users.report: (2, ("importRun",)),
    Users.run_by_hand: (2, ("submitRun", "submitPipeline", "submitFile", "cancelPipeline")),
    Users.retry_pipeline: (1, ("retryPipeline",)),
    Users.replay: (5, ("createReplay",)),
    Users.steer_replay: (2, ("cancelReplay", "resumeReplay")),
    Users.repair: (3, ("startRepair",)),
    Users.dismiss: (2, ("dismissTicks",)),
    Users.limit: (2, ("setPool", "resetPool", "setLimits", "drainAgent")),
}
"""What users do: how often, and with which routes."""
HECTIC: Final = (  # the actions of a burst
    *[Users.replay] * 4,
    *[Users.repair] * 2,
    *[Users.change] * 2,
    *(Users.disable, Users.cancel, Users.dismiss, Users.mark, Users.mark, Users.clear, Users.retry),
    *(Users.retry_latest, Users.steer_replay, Users.report, Users.delete),
)
