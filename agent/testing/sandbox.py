"""The project of one test on an agent: what is applied there, and what its runs are given."""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from agent.client.client import Client
from agent.client.uploads import FileBody, problem_of
from agent.errors import PrimeError
from agent.jobspec.bundle import approvals_of
from agent.jobspec.given import INPUT
from agent.jobspec.instances import tasks_of
from agent.jobspec.python_calls import Kind, step_kind
from agent.project.environments import Secret
from agent.project.folder import Folder
from agent.project.requests import job_body, project_body, send_jobs
from agent.runtable.indexes.dependencies import JobKey, reached
from agent.testing.case import FILE, HTTP, Address, Case, Given, Result, Scope, World, in_folder, with_texts
from agent.testing.case_uploads import files_of
from agent.testing.job_index import IndexedJob, JobIndex
from agent.testing.members import names_to_run

KEEP_S: Final = 3600
JOBS_MAX: Final = 1000  # of one test
NO_FOLDER: Final = "tests that use files require a single agent on this host"


class NotPossible(PrimeError):
    """A test cannot be carried out here. The message says why."""


def jobs_of(index: JobIndex, case: Case) -> list[IndexedJob]:
    """Return the jobs that a test runs, its own first. Raises SpecError if one has errors."""
    start = (index.project, case.job)
    found = [(index.project, case.job)]

    def own(keys: Iterable[JobKey]) -> list[JobKey]:
        return [key for key in keys if key[0] == index.project and key[1] in index.names]

    if case.scope in (Scope.UPSTREAM, Scope.PIPELINE):
        found += reached(lambda key: own(index.graph.upstreams(key)), start, JOBS_MAX)
    if case.scope in (Scope.DOWNSTREAM, Scope.PIPELINE):
        found += reached(lambda key: own(index.graph.downstreams(key)), start, JOBS_MAX)
    return [index.job(job) for _project, name in dict.fromkeys(found) for job in names_to_run(index, case, name)]


def given_for(index: JobIndex, jobs: Iterable[IndexedJob], case: Case) -> dict[Address, Given]:
    """Return what a test says of the instances and HTTP dependencies of its jobs, each with its job.

    The nearest address counts: that of an instance before that of its job, and `all` last. Items of
    `for_each` are included only if the test names them.
    """
    found: dict[Address, Given] = {}
    for job in jobs:
        names = [planned.name for planned in index.instances(job.spec.name)]
        named = (address.name for address in case.given if address.job == job.spec.name)
        names += [name for name in named if index.in_job(job.spec.name, name) != name]
        names += [f"{HTTP}{one.http.name}" for one in job.spec.dependencies if one.http is not None]
        inputs = (address for address in case.given if address.name.startswith(INPUT))
        found |= {address: case.given[address] for address in inputs if address.job == job.spec.name}
        # A step that splits a list follows its producer, and an approval is given unless the test names it.
        splits = {name for name, task in tasks_of(job.spec).items() if step_kind(task.config).kind is Kind.SPLIT}
        approvals = approvals_of(index.instances(job.spec.name))
        only_named = {*splits, *approvals}
        for name in (*names, *approvals):
            addresses = [Address(job.spec.name, name), Address("", name)]
            addresses += [] if name.startswith(HTTP) or name in only_named else [Address(job.spec.name), Address("")]
            given = next((case.given[address] for address in addresses if address in case.given), None)
            if given is not None:
                found[Address(job.spec.name, name)] = given
    return found


class Sandbox:
    """A test project. It exists within the context, and its runs end with it."""

    def __init__(self, client: Client, index: JobIndex, case: Case) -> None:
        self.client = client
        self.jobs = jobs_of(index, case)
        self.given = given_for(index, self.jobs, case)
        self.name = ""
        self.folder = ""
        self.keeps = False
        self._index = index
        self._case = case

    def __enter__(self) -> Sandbox:
        """Create the project."""
        sent = {"project": self._index.project, "keep_s": KEEP_S}
        users = {"namespaces": sorted({job.source.namespace for job in self.jobs}), "uid": os.geteuid()}
        made = self.client.post(["tests"], sent | users)
        self.name = made["project"]
        self.folder = made["dir"] or ""
        return self

    def __exit__(self, *_error: object) -> None:
        """Delete the project, which ends its runs."""
        if not self.keeps:
            self.client.delete(["tests", self.name])

    def is_real(self, job: str, instance: str) -> bool:
        """Return whether an instance does its work. An item that the test does not name behaves as its task."""
        task = Address(job, self._index.in_job(job, instance))
        return self.given.get(Address(job, instance), self.given.get(task)) is World.REAL

    def apply(self) -> None:
        """Apply the jobs of the test, with all that they need.

        Raises Refused, and NotPossible if the test needs something that it cannot have.
        """
        values = self._case.with_
        expected = self._case.expect
        reads = any(one.address is not None and one.address.name.startswith(FILE) for one in expected)
        if (values.files or reads) and not (self.folder and Path(self.folder).is_dir()):
            raise NotPossible(NO_FOLDER)
        for name, text in values.files.items():
            file = Path(self.folder, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(self._text(text))
        folder = self._project()
        project = ["projects", self.name]
        self.client.put(project, project_body(folder))
        if folder.plugin_files:
            plugins = [{"path": file, "yaml": text} for file, text in folder.plugin_files]
            self.client.post([*project, "plugins"], {"plugins": plugins})
        for name, secret in values.secrets.items():
            self.client.put(["projects", self.name, "secrets", name], {"value": self._secret(name, secret)})
        by_namespace: dict[str, list[dict[str, Any]]] = {}
        for source in {job.source.file.path: job.source for job in self.jobs}.values():  # members share their file
            by_namespace.setdefault(source.namespace, []).append(job_body(source))
        for namespace, specs in by_namespace.items():
            send_jobs(partial(self.client.post, [*project, "namespaces", namespace, "jobs"]), {"specs": specs})
        self._add_partitions()
        if values.state:
            body = {"value": with_texts(values.state, self._text), "version": 0, "reason": "with.state"}
            for name in names_to_run(self._index, self._case, self._case.job):
                self.client.put([*project, "jobs", name, "state"], body)

    def _add_partitions(self) -> None:
        sets = {(job.source.namespace, name) for job in self.jobs if isinstance(name := job.spec.partitions, str)}
        body = {"add": [{"key": key} for key in self._case.with_.partitions]}
        for namespace, name in sorted(sets):
            self.client.post(["projects", self.name, "namespaces", namespace, "partitions", name], body)

    def submit(self) -> dict[str, Any]:
        """Start the run or the pipeline of the test, and return the response."""
        case = self._case
        scope = case.scope
        if scope is Scope.JOB and self._index.partitions(case.job):
            scope = Scope.DOWNSTREAM  # a pipeline of just the members, because no other job is applied
        if scope is Scope.JOB:
            return self._start(case.job, "runs", self.given, {}, {})
        return self._start(case.job, "pipelines", self.given, {}, {"scope": str(scope)})

    def start_run(
        self, job: str, given: Mapping[Address, Given], config: Mapping[str, str], **keys: object
    ) -> dict[str, Any]:
        """Start one job or member with more config values and request keys, and return the response."""
        return self._start(job, "runs", {at: one for at, one in given.items() if at.job == job}, config, keys)

    def _start(
        self, job: str, kind: str, given: Mapping[Address, Given], config: Mapping[str, str], keys: Mapping[str, object]
    ) -> dict[str, Any]:
        values = self._case.with_
        body: dict[str, Any] = {
            "scheduled_at": self._case.at.isoformat(),
            "params": {name: self._text(text) for name, text in values.params.items()} | self._upload(job),
            "config": {name: self._text(text) for name, text in {**values.config, **config}.items()},
            "given": {str(address): self._request(one) for address, one in given.items()},
            **keys,
        }
        answer: dict[str, Any] = self.client.post(
            ["projects", self.name, "jobs", job, kind], body, key=str(uuid.uuid4())
        )
        return answer

    def _upload(self, job: str) -> dict[str, Any]:
        """Upload the test's files, and return them as params. Raises NotPossible if one cannot be read."""
        params = {}
        for name, path in files_of(self._index, self._case, self.folder).items():
            if problem := problem_of(path):
                raise NotPossible(f"with.params.{name}: {path} {problem}")
            params[name] = self.client.upload(["projects", self.name, "jobs", job, "uploads"], FileBody(path))
        return params

    def _request(self, given: Given) -> object:
        """Return the results of an instance or a dependency in the form of the API."""
        return str(given) if isinstance(given, World) else [self._result(result) for result in given]

    def _result(self, result: Result) -> dict[str, Any]:
        return {
            "exit_code": result.exit_code,
            "output": self._text(result.output),
            "errors": self._text(result.errors),
            "outputs": with_texts(result.outputs, self._text),
            "files": {name: self._text(text) for name, text in result.files.items()},
            "takes_s": result.takes_s,
        }

    def _text(self, text: str) -> str:
        """Return a text with the path of the test's folder. Without one, tasks would write to the root of the disk."""
        found = in_folder(text, self.folder)
        if found != text and not self.folder:
            raise NotPossible(NO_FOLDER)
        return found

    def _secret(self, name: str, secret: Secret) -> str:
        if isinstance(secret, str):
            return self._text(secret)
        if secret.name not in os.environ:
            raise NotPossible(f"secret {name} requires the {secret.name} environment variable, which is not set")
        return os.environ[secret.name]

    def _project(self) -> Folder:
        """Return the project folder with the values of the test."""
        folder = self._index.folder
        project = folder.project
        assert project is not None
        own: Mapping[str, str] = {name: self._text(text) for name, text in self._case.with_.variables.items()}
        namespaces = tuple(replace(one, variables={**one.variables, **own}) for one in project.namespaces)
        return replace(folder, project=replace(project, name=self.name, namespaces=namespaces))
