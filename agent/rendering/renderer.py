"""The renderer: turns a run from the table into the texts and secrets of an attempt.

Everything is rendered twice: once with the secrets, for the attempt's own directory, and once with `***` in their
place, for the stored and displayed copy. So no stored copy ever contains a secret, and a value that differs between the
two contains one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, Final, ParamSpec, TypeVar

import msgspec

from agent.errors import AgentStopped
from agent.jobspec import bundle as bundles
from agent.jobspec.bundle import Bundle
from agent.jobspec.errors import Code, Problem, SecretsNeeded, SpecError
from agent.jobspec.guarded_secrets import guarded
from agent.jobspec.instances import condition_of
from agent.jobspec.render.approval import question_text
from agent.jobspec.render.compile import IN_CONTAINER, Compiled, compile_instance, with_secrets_apart
from agent.jobspec.render.conditions import is_met
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.http_dependency import HttpRequest, http_request
from agent.jobspec.render.template_context import rfc3339
from agent.jobspec.secret_search import Sought, sought
from agent.jobspec.template_lookups import MASK, Masked
from agent.migrations.blobs import load_bundle
from agent.migrations.old_defaults import spelled_out
from agent.plugins import requirements_programs
from agent.rendering import task_outputs
from agent.rendering.external_secrets import ExternalSecret, ExternalSecrets
from agent.rendering.task_outputs import InstanceOutputs
from agent.runtable.rows.model import Instance, InstanceKind, Reason, Run
from agent.runtable.runs.approvals import step_of
from agent.runtable.table import Table
from agent.security.keyring import Keyring, SecretError
from agent.store.blobs import BlobStore, name_of
from agent.util.shares import Shares
from agent.util.timestamps import moment, timestamp
from prime._contract import LEFT_FILE
from prime._dag_contract import DECISION_FILE, TaskDecision

STOPPING: Final = "the agent is stopping"
THREADS: Final = 4  # for templates: only one of them computes at a time, and each of the others delays the event loop

T = TypeVar("T")
P = ParamSpec("P")


SealedSecrets = dict[str, tuple[str, bytes] | ExternalSecret]
"""The secrets that a run may use, by name: (context, ciphertext), or a secret that is outside prime."""


class SecretUnread(Exception):
    """A text needs an external secret that was not read yet. `Renderer.in_thread` reads it into `sealed`."""

    def __init__(self, sealed: SealedSecrets, name: str, secret: ExternalSecret) -> None:
        super().__init__(name)
        self.sealed = sealed
        self.name = name
        self.secret = secret


class OpenedSecrets(Mapping[str, str]):
    """The secrets that a run may use.

    Each is decrypted when it is first read. Values of the namespace override the project's.
    """

    def __init__(self, keyring: Keyring, sealed: SealedSecrets) -> None:
        """sealed: as `encrypted_secrets` returns them."""
        self._keyring = keyring
        self._sealed = sealed
        self._opened: dict[str, str] = {}

    @property
    def read(self) -> Mapping[str, str]:
        """The secrets that were read."""
        return self._opened

    def __getitem__(self, name: str) -> str:
        if name not in self._opened:
            self._opened[name] = self._open(name, self._sealed[name])
        return self._opened[name]

    def _open(self, name: str, sealed: tuple[str, bytes] | ExternalSecret) -> str:
        if isinstance(sealed, tuple):
            context, ciphertext = sealed
            return self._keyring.decrypt(ciphertext, context=context)
        if sealed.error:
            raise SecretError(sealed.error)
        if sealed.value is None:
            raise SecretUnread(self._sealed, name, sealed)
        return sealed.value

    def __iter__(self) -> Iterator[str]:
        return iter(self._sealed)

    def __len__(self) -> int:
        return len(self._sealed)


def encrypted_secrets(
    table: Table, project: str, namespace: str, external: ExternalSecrets | None = None
) -> SealedSecrets:
    """Return the secrets that a job of this namespace may use, without reading any value.

    Each also has its name in upper case, as in Optimus. External ones override those in the table.
    """
    encrypted: SealedSecrets = {}
    for scope in ("", namespace):
        prefix = f"{project}/{scope}/"
        for key, secret in table.rows.secrets.items():
            if key.startswith(prefix):
                encrypted[key.removeprefix(prefix)] = (key, secret.ciphertext)
        if external is not None:
            encrypted.update(external.of(project, scope))
    return bundles.with_upper_case(encrypted)


class Renderer:
    """The renderer of instances from blobs. Its methods block: call them through `in_thread`.

    It owns the threads that render templates. They are few, because such work keeps the event loop waiting. They are
    separate from the default threads, so that slow templates do not delay disk operations. A project uses at most half
    of them, so that its slow templates do not delay other projects. An attempt's files are written in the same trip
    that renders them, which saves about 5 % of a short run's CPU time.
    """

    def __init__(self, blobs: BlobStore, keyring: Keyring, external: ExternalSecrets | None = None) -> None:
        self.blobs = blobs
        self.external = external or ExternalSecrets()
        self.keyring = keyring
        self._bundle = lru_cache(maxsize=128)(self._read_bundle)
        self._programs = lru_cache(maxsize=8)(self._read_programs)
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="compile")
        self._free = Shares(THREADS)
        self._closed = False

    def secrets(self, table: Table, project: str, namespace: str) -> SealedSecrets:
        """Return the secrets that a job of this namespace may use on this agent. See `encrypted_secrets`."""
        return encrypted_secrets(table, project, namespace, self.external)

    def opened(self, sealed: SealedSecrets) -> OpenedSecrets:
        """Return secrets with their values. Use them in a function for `in_thread`."""
        return OpenedSecrets(self.keyring, sealed)

    async def in_thread(self, project: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function that renders templates of a project in a thread, as `asyncio.to_thread` does.

        If it needs an external secret, that is read without a thread, and then the function starts again.
        """
        while True:
            try:
                return await self._once_in_thread(project, function, *args, **kwargs)
            except SecretUnread as unread:
                unread.sealed[unread.name] = await self.external.read(unread.secret)

    async def _once_in_thread(self, project: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function in a thread.

        A cancelled call keeps its project's thread until the function has ended. Raises AgentStopped after `close`, so
        that a client repeats its request at another agent.
        """
        await self._free.wait(project)
        if self._closed:
            self._free.give_back(project)
            raise AgentStopped(STOPPING)

        def ended(work: asyncio.Future[T]) -> None:
            self._free.give_back(project)
            if not work.cancelled():
                work.exception()  # marks the error as seen: the caller may have been cancelled

        call = partial(copy_context().run, function, *args, **kwargs)
        work = asyncio.get_running_loop().run_in_executor(self._threads, call)
        work.add_done_callback(ended)
        if work.done():  # awaiting it would not yield, so a loop of such calls would block all other requests (P12)
            await asyncio.sleep(0)
        try:
            return await asyncio.shield(work)
        except asyncio.CancelledError:
            if work.cancelled():  # by `close`
                raise AgentStopped(STOPPING) from None
            raise

    async def close(self) -> None:
        """End the threads. Running work is completed, and waiting work is cancelled."""
        self._closed = True
        await self.external.close()
        await asyncio.to_thread(self._threads.shutdown, cancel_futures=True)

    def _read_bundle(self, digest: str) -> Bundle:
        return spelled_out(load_bundle(self.blobs.get(digest)))

    def _read_programs(self, digests: tuple[tuple[str, str], ...]) -> dict[str, bytes]:
        return {path: self.blobs.get(digest) for path, digest in digests}

    def bundle(self, digest: str) -> Bundle:
        """Return the bundle with this hash, as its attempts execute it. Raises BlobMissing, BlobDamaged."""
        return self._bundle(digest)

    def compile(
        self,
        run: Run,
        name: str,
        sealed: SealedSecrets,
        *,
        masked: bool = False,
        outputs: Mapping[str, InstanceOutputs] | None = None,
        masked_copy: Compiled | None = None,
        job_dir: str = IN_CONTAINER,
    ) -> Compiled:
        """Render one instance of a run.

        Args:
            sealed: the secrets, see `encrypted_secrets`.
            masked: replace each secret with `***`.
            outputs: outputs of the other instances (`task_outputs.outputs_of_run`). None: read them from `run` now.
            masked_copy: the masked instance, if it has been rendered.
            job_dir: the attempt's $JOB_DIR.

        Raises:
            SpecError: a text cannot be rendered, even without the secrets. No problem quotes a secret.
            SecretsNeeded: only secrets are missing or wrong.
            SecretError, BlobError
        """
        outputs = task_outputs.outputs_of_run(run) if outputs is None else outputs
        masked_copy = masked_copy or self._compile(run, name, Masked(frozenset(sealed)), outputs, job_dir)
        if masked:
            return masked_copy
        if not masked_copy.reads_secrets:
            return with_secrets_apart(masked_copy, masked_copy)
        opened = self.opened(sealed)
        try:
            compiled = self._compile(run, name, opened, outputs, job_dir)
            values = guarded(opened.read, compiled.environment)
            return replace(with_secrets_apart(compiled, masked_copy), secret_values=values)
        except SpecError as error:
            problems = error.problems
        if all(problem.code is Code.CHANGED_VALUE for problem in problems):
            raise SpecError(problems)
        raise SecretsNeeded([_without_values(problem) for problem in problems])

    def secrets_read_by(
        self, run: Run, name: str, sealed: SealedSecrets, outputs: Mapping[str, InstanceOutputs]
    ) -> Mapping[str, str]:
        """Return the secrets that an instance's texts read, by name. Otherwise as `secrets_visible_to`."""
        try:
            return self.compile(run, name, sealed, outputs=outputs).secret_values
        except SpecError:
            return dict(self.opened(sealed))

    def secrets_visible_to(
        self, run: Run, name: str, sealed: SealedSecrets, outputs: Mapping[str, InstanceOutputs]
    ) -> list[Sought]:
        """Return everything secret that an instance got: the secrets that its texts read, and values made from them.

        If it cannot be rendered with these secrets, all of them are returned. Raises SecretError, BlobError.
        """
        opened = self.opened(sealed)
        try:
            masked_copy = self._compile(run, name, Masked(frozenset(sealed)), outputs)
            if not masked_copy.reads_secrets:
                return []
            compiled = with_secrets_apart(self._compile(run, name, opened, outputs), masked_copy)
        except SpecError:
            return list(sought(opened, {}))
        return list(sought(guarded(opened.read, compiled.environment), compiled.secrets))

    def _compile(
        self,
        run: Run,
        name: str,
        secrets: Mapping[str, str],
        outputs: Mapping[str, InstanceOutputs],
        job_dir: str = IN_CONTAINER,
    ) -> Compiled:
        bundle = self.bundle(run.bundle)
        instance = run.instance(name)
        assert instance is not None
        compiled = compile_instance(
            bundle,
            instance.plan.in_job,
            scheduled_at=moment(run.scheduled_at_ms),
            started_at=moment(run.due_since_ms),
            secrets=secrets,
            assets={path: self.blobs.get(digest) for path, digest in bundle.assets.items()},
            outputs=task_outputs.RunOutputs(outputs, self.blobs),
            item=instance.plan.item or None,
            job_dir=job_dir,
        )
        files = {**compiled.files, **_decision_files(instance)}
        if instance.left is not None:
            files = {LEFT_FILE: self.blobs.get(instance.left), **files}
        reads_secrets = not isinstance(secrets, Masked) or secrets.was_read
        spec = bundles.spec_of(bundle.job, instance.plan.in_job)
        of_plugin = tuple((bundle.plugins[spec.name].programs or {}).items())
        programs = requirements_programs() if spec.requirements else self._programs(of_plugin)
        return replace(compiled, instance=name, files=files, reads_secrets=reads_secrets, programs=programs)

    def items(self, run: Run, name: str, outputs: Mapping[str, InstanceOutputs]) -> tuple[str, ...]:
        """Return the values of a task's `for_each`, each as JSON. Raises SpecError, BlobError."""
        found = items_of(
            self.bundle(run.bundle),
            name,
            scheduled_at=moment(run.scheduled_at_ms),
            started_at=moment(run.due_since_ms),
            outputs=task_outputs.RunOutputs(outputs, self.blobs),
        )
        assert found is not None, "in a run every value is known"
        return found

    def unmet_condition(self, run: Run, name: str, outputs: Mapping[str, InstanceOutputs]) -> str:
        """Return an instance's `when` if it is false, or else "". An approval has the condition of its step.

        Raises SpecError, BlobError.
        """
        instance = run.instance(name)
        assert instance is not None
        owner = step_of(instance.plan) if instance.plan.kind is InstanceKind.APPROVAL else name
        bundle = self.bundle(run.bundle)
        met = is_met(
            bundle,
            owner,
            scheduled_at=moment(run.scheduled_at_ms),
            started_at=moment(run.due_since_ms),
            outputs=task_outputs.RunOutputs(outputs, self.blobs),
        )
        assert met is not None, "in a run every value is known"
        return "" if met else condition_of(bundles.spec_of(bundle.job, owner))

    def question(self, run: Run, step: str, outputs: Mapping[str, InstanceOutputs]) -> str:
        """Return the text that asks for the approval of a step. Raises SpecError, BlobError."""
        return question_text(
            self.bundle(run.bundle),
            step,
            scheduled_at=moment(run.scheduled_at_ms),
            started_at=moment(run.due_since_ms),
            outputs=task_outputs.RunOutputs(outputs, self.blobs),
        )

    def lacks_output(self, run: Run, instance: Instance) -> bool:
        """Return whether a template of an instance reads an output that the run lacks. Raises BlobError."""
        plan = instance.plan
        outputs = task_outputs.outputs_of_run(run)
        try:
            if instance.reason is Reason.INVALID_CONDITION and plan.conditional:
                self.unmet_condition(run, plan.name, outputs)
            elif plan.kind is InstanceKind.APPROVAL:
                self.question(run, step_of(plan), outputs)
            elif plan.is_generated:
                return False
            elif plan.at_once is None or plan.item_of:
                self._compile(run, plan.name, Masked(), outputs)
            else:
                self.items(run, plan.name, outputs)
        except SpecError as error:
            return any(problem.code is Code.NO_OUTPUT for problem in error.problems)
        return False

    def request(self, run: Run, name: str, sealed: SealedSecrets) -> HttpRequest:
        """Return the request of an HTTP dependency of a run. Raises as `compile`."""
        try:
            return self._request(run, name, self.opened(sealed))
        except SpecError as error:
            problems = error.problems
        self._request(run, name, Masked(frozenset(sealed)))
        raise SecretsNeeded([_without_values(problem) for problem in problems])

    def _request(self, run: Run, name: str, secrets: Mapping[str, str]) -> HttpRequest:
        return http_request(
            self.bundle(run.bundle),
            name,
            scheduled_at=moment(run.scheduled_at_ms),
            started_at=moment(run.due_since_ms),
            secrets=secrets,
        )

    def store(self, compiled: Compiled) -> tuple[str, ...]:
        """Store a masked instance. Returns the hashes of all blobs, with the manifest's last."""
        manifest = {
            "instance": compiled.instance,
            "window": {"start": rfc3339(compiled.window.start), "end": rfc3339(compiled.window.end)},
            "envs": compiled.environment,
            "secrets": dict.fromkeys(compiled.secrets, MASK),
            **({"params": compiled.params} if compiled.params else {}),
            **({"left_out": compiled.left_out} if compiled.left_out else {}),
            **({"files": compiled.archives} if compiled.archives else {}),  # the bundle keeps these blobs
            "assets": {path: name_of(data) for path, data in compiled.files.items()},
        }
        data = msgspec.json.encode(manifest, order="deterministic")
        return tuple(self.blobs.put_all([*compiled.files.values(), data], but_recent=True))

    def load(self, digest: str) -> dict[str, Any]:
        """Return what `store` has stored, with assets as text (None for binary ones)."""
        manifest: dict[str, Any] = msgspec.json.decode(self.blobs.get(digest))
        manifest["assets"] = {path: _text(self.blobs.get(blob)) for path, blob in manifest["assets"].items()}
        return manifest


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


def _without_values(problem: Problem) -> Problem:
    """Return a problem that only the secrets' values cause, without its message, which may quote one.

    The key is safe.
    """
    message = (
        "cannot be rendered with the current secrets: a function refuses one, or the value is too long "
        "or has a NUL character. Details are left out, because they could quote a secret"
    )
    return replace(problem, message=message, hint="")


def _decision_files(instance: Instance) -> dict[str, bytes]:
    """Return the file in `in/` with the decision about a DAG task's question, or nothing if it has not asked."""
    asked = [attempt.number for attempt in instance.current if attempt.reason is Reason.APPROVAL]
    if instance.question is None or not asked:
        return {}
    decision: TaskDecision = {"attempt": asked[-1], "answer": None}
    if (answer := instance.question.answer) is not None:
        params = msgspec.json.decode(answer.params)
        at = timestamp(answer.at_ms)
        decision["answer"] = {"options": [*answer.options], "params": params, "by": answer.by, "at": at}
    return {DECISION_FILE: msgspec.json.encode(decision)}
