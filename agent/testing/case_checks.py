"""Checks of a test against its job: names of instances, parameters, config, variables and dependencies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from agent.client.uploads import problem_of
from agent.jobspec import state
from agent.jobspec.bundle import Place, approvals_of, names_of, with_upper_case
from agent.jobspec.cron_entries import given_at
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.jobspec.files import params
from agent.jobspec.given import INPUT
from agent.jobspec.partitions import family_of
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence, closest, nearest, shorten
from agent.project.job_bundles import names_of_config
from agent.testing.case import HTTP, Address, Case, World, address_of, in_folder
from agent.testing.case_uploads import files_of, local_values
from agent.testing.job_index import IndexedJob, JobIndex


class CaseChecks:
    """Checks the tests of one project."""

    def __init__(self, index: JobIndex) -> None:
        self._index = index

    def problems(self, case: Case) -> list[Problem]:
        """Return the problems of a test. Those of its job are not repeated."""
        try:
            job = self._index.job(case.job)
        except SpecError:
            return []
        if job.spec.partition:
            return [case.problem("job", f"expected {family_of(job.spec)}, with the key in with.partitions")]
        found = [*self._values(case, job), *self._requests(case), *self._commands(case)]
        labels = {expectation.subject: expectation.address for expectation in case.expect}
        found += self._names(case, "expect", ((label, address) for label, address in labels.items() if address))
        found += self._names(case, "given", ((_written(case, address), address) for address in case.given))
        for expectation in case.expect:
            if expectation.key == "order":
                found += self._order(case, expectation.value)
            if expectation.key == "awaits" and isinstance(expectation.value, MappingNode):  # else null
                found += self._awaited(case, expectation.value.entries)
        return found

    def _values(self, case: Case, job: IndexedJob) -> Iterator[Problem]:
        values = case.with_
        declared = job.spec.params
        given = {**given_at(job.spec, case.at), **values.params, **local_values(self._index, case)}
        _made, wrong = params.values(declared, given, names_option=False)
        for name, path in files_of(self._index, case).items():
            is_written_by_test = in_folder(values.params[name], "") != values.params[name]
            if not is_written_by_test and (problem := problem_of(path)):
                wrong[name] = f"{values.params[name]}, relative to the test file, {problem}"
        for name, message in wrong.items():
            yield case.problem(f"with.params.{name}", message)
        try:
            state.changed(job.spec.state or {}, values.state)
        except ValueError as error:
            yield case.problem("with.state", str(error))
        if not job.spec.state and any(one.key == "new_state" for one in case.expect):
            yield case.problem("expect.new_state", f"job {case.job} declares no `state`")
        if values.config:
            names = names_of_config(job.source)
            known = names.config | (names.variables or frozenset())
            if names.variables is not None:
                for name in values.config.keys() - known:
                    if not names.more or closest(name, sorted(known)) is not None:
                        message = f"the task's config has no key {shorten(name)}{nearest(name, known)}"
                        yield case.problem(f"with.config.{name}", message)
        if values.variables:
            project = self._index.folder.project
            assert project is not None
            maps = [project.config, project.variables]
            maps += [part for space in project.namespaces for part in (space.config, space.variables)]
            known = frozenset(name for part in maps for name in with_upper_case(part))
            for name in values.variables.keys() - known:
                yield case.problem(
                    f"with.variables.{name}", f"the project has no variable {shorten(name)}{nearest(name, known)}"
                )

    def _requests(self, case: Case) -> Iterator[Problem]:
        """Check the names of HTTP dependencies, which any job of the project can have."""
        named = [address for address in case.given if address.name.startswith(HTTP)]
        if not named:
            return
        known = set()
        for name in self._index.names:
            try:
                dependencies = self._index.job(name).spec.dependencies
            except SpecError:
                continue
            known |= {dependency.http.name for dependency in dependencies if dependency.http is not None}
        for address in named:
            name = address.name.removeprefix(HTTP)
            if name not in known:
                message = f"no job has an HTTP dependency named {shorten(name)}{nearest(name, known)}"
                yield case.problem(f"given.{address.name}", message)

    def _commands(self, case: Case) -> Iterator[Problem]:
        """Check that the instances which are `met`, or which `fails`, are approvals or commands that a job awaits."""
        for address, given in case.given.items():
            if given not in (World.MET, World.FAILS) or not address.job:
                continue
            instances = self._instances_of(address.job)
            if instances is None or not self._has(address, instances):
                continue  # `_names` reports it
            planned = self._index.instances(address.job)
            if address.name not in (
                *approvals_of(planned),
                *(one.name for one in planned if one.place is Place.SENSOR),
            ):
                message = f"`{given}` is only valid for an HTTP dependency, a command or an approval"
                message += "; for a task or hook, use `real` or a result"
                yield case.problem(f"given.{_written(case, address)}", message)

    def _names(self, case: Case, key: str, named: Iterable[tuple[str, Address]]) -> Iterator[Problem]:
        """Check that the named instances exist."""
        for label, address in named:
            instances = self._instances_of(address.job) if address.job and address.name else None
            if instances is not None and key == "given" and address.name.startswith(INPUT):
                yield from self._input(case, label, address)
            elif instances is not None and not self._has(address, instances):
                message = f"job {address.job} has no instance {shorten(address.name)}"
                yield case.problem(f"{key}.{label}", message + nearest(address.name, instances))

    def _input(self, case: Case, label: str, address: Address) -> Iterator[Problem]:
        name = address.name.removeprefix(INPUT)
        spec = self._index.job(address.job).spec
        known = spec.inputs or ()
        is_fan_in = not spec.partitions and self._index.family_of(name) in known
        if is_fan_in and isinstance(self._index.partitions(name), str) and not case.with_.partitions:
            yield case.problem(f"given.{label}", f"{name} is partitioned; list its keys in with.partitions")
        elif name not in known and not is_fan_in:
            message = f"job {address.job} has no input {shorten(name)}{nearest(name, known)}"
            yield case.problem(f"given.{label}", message)
        elif isinstance(case.given[address], World):
            yield case.problem(f"given.{label}", "expected a result with `outputs`, or a list with one for each tick")

    def _order(self, case: Case, value: Node) -> Iterator[Problem]:
        """Check the addresses in a list of what starts one after another."""
        nodes = value.items if isinstance(value, Sequence) else [value]
        for node in nodes:
            text = node.text if isinstance(node, Scalar) else ""
            address = address_of(text, case.job)
            is_job = address.job in self._index
            instances = self._instances_of(address.job) if is_job and address.name else None
            if not is_job or (instances is not None and not self._has(address, instances)):
                known = [f"/{name}" for name in self._instances_of(case.job) or ()]
                message = f"unknown instance {shorten(text)}{nearest(text, known)}"
                yield Problem(*node.position, f"{case.path}expect.order", message)

    def _has(self, address: Address, instances: frozenset[str]) -> bool:
        """Return whether an instance exists. With `for_each`, a task also has `NAME.0`, `NAME.1` and so on."""
        return self._index.in_job(address.job, address.name) in instances

    def _instances_of(self, name: str) -> frozenset[str] | None:
        """Return the names of a job's instances, None if the job has errors."""
        try:
            return names_of(self._index.instances(name))
        except SpecError, PluginError:
            return None

    def _awaited(self, case: Case, names: Iterable[str]) -> Iterator[Problem]:
        for name in names:
            if name not in self._index:
                message = f"unknown job {shorten(name)}{nearest(name, self._index.names)}"
                yield case.problem(f"expect.awaits.{name}", message)


def _written(case: Case, address: Address) -> str:
    """Return an address of `given` as it stands in the file."""
    short = f"/{address.name}"
    return short if address.job == case.job and f"{case.path}given.{short}" in case.positions else str(address)
