"""The artifacts of this agent's attempts: noted before the start, then packed and stored on a majority."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import stat
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import IO, Final

import msgspec

from agent.cluster.value_replication import AGAIN_S, Values
from agent.errors import Refusal
from agent.jobspec.artifacts import patterns_of
from agent.jobspec.bundle import Bundle, spec_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.errors import PluginError, SpecError
from agent.jobspec.file_archive import OWN_PREFIX
from agent.jobspec.render.launch import starts_beside_files
from agent.jobspec.workdir import starts_in_workdir
from agent.rendering.external_secrets import ExternalSecret
from agent.rendering.renderer import Renderer, SealedSecrets
from agent.rendering.task_outputs import outputs_of_run
from agent.replication.replica import Replica
from agent.runtable.rows.model import Run, policy_of
from agent.security.keyring import SecretError
from agent.store.errors import StoreError
from agent.util.files import open_if
from agent.util.value_file import Held, Kind
from agent.worker.artifacts.originals import Originals
from agent.worker.artifacts.packer import BYTES_MAX, FILES_MAX, Packer, packed
from agent.worker.artifacts.search import Match, Root, Search, SearchCutShort, State
from agent.worker.attempt import LocalAttempt
from agent.worker.start.preparation import Settings
from agent.worker.start.workspace_secrets import recorded_secrets
from agent.worker.workspaces import Workspaces
from executors.errors import NoUser
from executors.masking import maskable
from executors.privileges import User, look_up, user_of_namespace
from prime._contract import COPY_FOLDER
from prime._path_patterns import PathPatterns

log = logging.getLogger(__name__)

COLLECT_S: Final = 300.0  # for the search and the packing, and again for the replication
PACKING_MAX: Final = 2  # attempts at a time, so that threads stay free for other work on the disk
_BEFORE_FILE: Final = f"{OWN_PREFIX}before"  # in the attempt's directory: the matches before its start
_BEFORE_BYTES_MAX: Final = 32 * 1024 * 1024
_WORKDIR: Final = "$WORKSPACE"  # the place of the shared working directory


@dataclass(frozen=True, slots=True)
class Collected:
    """The result of a collection. value_id: "" if no file matches. paths: of the stored and withheld files."""

    value_id: str = ""
    paths: Collection[str] = ()
    warnings: tuple[str, ...] = ()


@dataclass(slots=True)
class _Clock:
    """The time that a thread has for its work."""

    until_s: float = field(default_factory=lambda: time.monotonic() + COLLECT_S)
    cancelled: threading.Event = field(default_factory=threading.Event)

    def check(self) -> None:
        """Raise SearchCutShort if the time is over."""
        if self.cancelled.is_set() or time.monotonic() > self.until_s:
            raise SearchCutShort(f"collecting took more than {COLLECT_S / 60:.0f} minutes")


class ArtifactCollector:
    """The collector of one worker."""

    def __init__(
        self, replica: Replica, renderer: Renderer, values: Values, workspaces: Workspaces, settings: Settings
    ) -> None:
        self._replica = replica
        self._renderer = renderer
        self._values = values
        self._workspaces = workspaces
        self._settings = settings
        self._originals = Originals(settings.attempts.with_name("withheld"))
        self._packing = asyncio.Semaphore(PACKING_MAX)

    async def note_files(self, attempt: LocalAttempt, run: Run, bundle: Bundle) -> None:
        """Record the files that match before an attempt starts. The record outlives a restart. Raises OSError."""
        patterns, roots = self._scope(attempt, run, bundle)

        def note() -> dict[str, State]:
            before: dict[str, State] = {}
            with suppress(SearchCutShort):  # the collection meets the same limit, and warns
                for match in Search(patterns, None, _Clock().check).matches(roots):
                    before[match.place] = match.state
            if before:
                (self._directory(attempt) / _BEFORE_FILE).write_bytes(msgspec.json.encode(_as_text(before)))
            return before

        if patterns:
            attempt.files_before = await asyncio.to_thread(note)

    async def collect(self, attempt: LocalAttempt, run: Run, bundle: Bundle, *, failed: bool) -> Collected:
        """Store the artifacts of an attempt that has ended. A failure is a warning; a secret sets `withheld`."""
        value_id = hashlib.sha256(f"artifacts/{attempt.name}".encode()).hexdigest()[:32]
        family = run.job.removesuffix(f".{run.partition}") if run.partition else run.job  # its keys share one quota
        origin = run.project, run.namespace, family, run.id, run.scheduled_at_ms
        new = Held(value_id, *origin, self._replica.clock_ms(), 0, kind=Kind.ARTIFACT, failed=failed)
        try:
            held = self._values.local.held.get(value_id)  # from before a restart, and the files may be gone
            collected = Collected(value_id)
            if held is None:
                held, collected = await self._store(attempt, run, bundle, new)
            elif await asyncio.to_thread(os.path.lexists, self._originals.folder_of(attempt.name)):
                attempt.withheld = self._why_withheld(attempt, "an artifact contains a secret")
            if held is None or await self._spread(held):
                return collected
        except (SecretError, SpecError, PluginError, NoUser, ValueError) as error:  # a message could quote a secret
            log.warning("artifacts cannot be checked", extra={**attempt.fields(), "error": type(error).__name__})
            return self._not_stored(value_id, "the task's secrets or user cannot be read")
        except (StoreError, OSError) as error:
            return self._not_stored(value_id, str(error.strerror if isinstance(error, OSError) else error))
        warning = "artifacts are not on a majority of the agents yet, because too few are reachable"
        return Collected(value_id, collected.paths, (*collected.warnings, warning))

    def _not_stored(self, value_id: str, cause: str) -> Collected:
        """Return a result whose artifacts readers find to be gone, so that a download does not look complete."""
        self._values.local.remember([value_id], cause)
        return Collected(value_id, warnings=(f"artifacts were not stored: {cause}",))

    async def _store(self, attempt: LocalAttempt, run: Run, bundle: Bundle, new: Held) -> tuple[Held | None, Collected]:
        """Pack the files and store them on this agent, unless none matches."""
        patterns, roots = self._scope(attempt, run, bundle)
        if not patterns:
            return None, Collected()
        user = await asyncio.to_thread(self._user, attempt, run)
        before = attempt.files_before
        before = await asyncio.to_thread(self._noted_files, attempt) if before is None else before

        def changed(check: Callable[[], None]) -> Iterator[Match]:
            return _changed(Search(patterns, user, check).matches(roots), before)

        expected_bytes = await asyncio.to_thread(_expected_bytes, changed(_Clock().check))
        if expected_bytes is None:
            return None, Collected()
        own_secrets = await self._secrets(attempt, run)
        workspace = self._workspaces.folder_of(run)

        def secrets() -> set[str]:
            return {*own_secrets} | (recorded_secrets(workspace, self._renderer.keyring) if workspace else set())

        with tempfile.TemporaryFile(dir=self._settings.attempts.parent) as pack:
            async with self._packing:
                expected = msgspec.structs.replace(new, size=expected_bytes)
                room_bytes = await self._values.local.make_room_to_pack(expected)
                clock = _Clock()
                keep = None if is_allowed(bundle.job, Check.MASKED_ARTIFACTS) else partial(self._keep, attempt)
                new_packer = partial(Packer, pack, user=user, room_bytes=room_bytes, check=clock.check, keep=keep)
                try:
                    packer = await asyncio.to_thread(packed, new_packer, partial(changed, clock.check), secrets)
                    size = await asyncio.to_thread(packer.finish)
                finally:
                    clock.cancelled.set()
            if packer.withheld is not None:
                path, value = packer.withheld
                name = own_secrets.get(value) or await self._name_of(run, value)
                secret = f"the secret {name}" if name else "a secret"
                attempt.withheld = self._why_withheld(attempt, f"the artifact {path} contains {secret}")
            held = await self._values.store(msgspec.structs.replace(new, size=size), _reader(pack))
        warnings = tuple(f"some artifacts were omitted: {limit}" for limit in sorted(packer.limits_reached))
        paths = {file.path for file in packer.manifest.files} | packer.withheld_paths
        return held, Collected(held.id, paths, warnings)

    def _keep(self, attempt: LocalAttempt, path: str, pieces: Iterator[bytes]) -> None:
        """Save the original of a withheld file. The attempt must fail even if that is impossible. Blocks."""
        try:
            self._originals.keep(attempt.name, path, pieces)
        except OSError as error:
            attempt.warnings += (f"warning: the original of {path} could not be kept: {error.strerror}",)

    def _why_withheld(self, attempt: LocalAttempt, finding: str) -> str:
        return (
            f"{finding}, so it was not stored. If that is a plain setting, move it to `variables` in the project file; "
            f"to store a masked copy, set `allow: [{Check.MASKED_ARTIFACTS}]`. The original is on the agent "
            f"{self._settings.agent_id}, in {self._originals.folder_of(attempt.name)}"
        )

    async def _name_of(self, run: Run, value: str) -> str:
        """Return the name of a stored secret that another step has received, or ""."""
        sealed = self._renderer.secrets(self._replica.table, run.project, run.namespace)
        opened = self._renderer.opened(
            {name: one for name, one in sealed.items() if not isinstance(one, ExternalSecret)}
        )
        with suppress(SecretError):  # the message is then only less precise
            return await asyncio.to_thread(lambda: next((name for name in opened if opened[name] == value), ""))
        return ""

    async def _spread(self, held: Held) -> bool:
        """Return whether a majority has stored a value in time. Raises ValueGone."""
        with suppress(TimeoutError):
            async with asyncio.timeout(COLLECT_S):
                while True:
                    with suppress(Refusal):
                        await self._values.spread(held)
                        return True
                    await asyncio.sleep(AGAIN_S)
        return False

    def _directory(self, attempt: LocalAttempt) -> Path:
        return self._settings.attempts / attempt.run_id / attempt.instance / str(attempt.number)

    def _scope(self, attempt: LocalAttempt, run: Run, bundle: Bundle) -> tuple[PathPatterns, list[Root]]:
        """Return an attempt's patterns, and the folders in which they apply. Of two equal paths, the first is kept."""
        instance = run.instance(attempt.instance)
        assert instance is not None
        spec = spec_of(bundle.job, instance.plan.in_job)

        def own(place: str, *parts: str) -> Root:
            return Root(self._settings.attempts, (attempt.run_id, attempt.instance, str(attempt.number), *parts), place)

        roots = [own("out", "out")]
        if starts_in_workdir(bundle, spec):
            shared = self._workspaces.folder_of(run)
            roots += [Root(shared, (), _WORKDIR)] if shared else []
            roots.append(own("workspace", "workspace"))  # of a hook that runs after the shared one was lost
        elif attempt.executor == "process" and bundle.plugins[spec.name].origin:  # it starts in `in/`, or in a copy
            roots += [own("in", COPY_FOLDER, "in"), own("in", "in")]
        elif attempt.executor == "process" and starts_beside_files(bundle, spec):
            roots += [own("in", "in"), own("")]
        elif attempt.executor == "process":  # its `files` are in `in/`, so many scripts change to that folder
            roots += [own(""), own("in", "in")]
        return PathPatterns.of(patterns_of(bundle.job, spec)), roots

    def _user(self, attempt: LocalAttempt, run: Run) -> User | None:
        """Return the user of an attempt, unless it is the agent's or an image's. Blocks; raises NoUser, ValueError."""
        policy = attempt.policy or policy_of(self._replica.table.rows, run.project, run.namespace)
        if policy is not None and policy.run_as:
            return user_of_namespace(policy.run_as)
        return look_up(self._settings.run_as) if self._settings.run_as and attempt.executor == "process" else None

    def _noted_files(self, attempt: LocalAttempt) -> dict[str, State]:
        """Return what an earlier process has noted. If the task has damaged that file, no file counts as old."""
        with suppress(OSError, ValueError):
            path = str(self._directory(attempt) / _BEFORE_FILE)
            if (found := open_if(lambda status: stat.S_ISREG(status.st_mode), path, None)) is not None:
                with os.fdopen(found, "rb") as file:
                    noted = msgspec.json.decode(file.read(_BEFORE_BYTES_MAX), type=dict[str, State])
                return {os.fsdecode(place.encode("latin-1")): state for place, state in noted.items()}
        return {}

    async def _secrets(self, attempt: LocalAttempt, run: Run) -> dict[str, str]:
        """Return the values to mask that an attempt has received, each with its name or ""."""
        current = self._renderer.secrets(self._replica.table, run.project, run.namespace)
        at_start = {name: one for name, one in attempt.sealed.items() if isinstance(one, ExternalSecret)}
        current = {**current, **at_start}  # their source may not respond now
        outputs = outputs_of_run(run)

        async def read_by(sealed: SealedSecrets) -> dict[str, str]:
            read = self._renderer.secrets_read_by
            found = await self._renderer.in_thread(run.project, read, run, attempt.instance, sealed, outputs)
            return {value: name for name, value in found.items() if maskable([(name, value)])}

        secrets = dict.fromkeys(attempt.masked or (), "")
        if attempt.capability and self._settings.callback_host(attempt.executor):  # with it, one can get the secrets
            secrets[attempt.capability] = "OPTIMUS_HOST"
        if attempt.reads_secrets:
            secrets |= await read_by(current)
            if attempt.sealed and attempt.sealed != current:
                secrets |= await read_by(attempt.sealed)
        return secrets


def _as_text(before: Mapping[str, State]) -> dict[str, State]:
    """Return paths in a form that JSON can hold, even if they are not UTF-8."""
    return {os.fsencode(place).decode("latin-1"): state for place, state in before.items()}


def _changed(matches: Iterator[Match], before: Mapping[str, State]) -> Iterator[Match]:
    """Yield each match that is new or was written, once."""
    seen = set[str]()
    for match in matches:
        if before.get(match.place) != match.state and match.place not in seen:
            seen.add(match.place)
            yield match


def _expected_bytes(matches: Iterator[Match]) -> int | None:
    """Return the size of the files that a pack would keep; None if nothing matches."""
    size = None
    try:
        for match in islice(matches, FILES_MAX):
            size = size or 0
            if not match.obstacle and size + match.status.st_size <= BYTES_MAX:
                size += match.status.st_size
    except SearchCutShort:  # the packing meets the same limit, and warns
        return size or 0
    return size


def _reader(pack: IO[bytes]) -> Callable[[int, int], bytes]:
    return lambda offset, size: os.pread(pack.fileno(), size, offset)
