"""What a test can know of its job without a run: window, ticks, upstreams, and rendered instances."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import timedelta
from functools import cache, cached_property
from typing import Final

from agent.jobspec.bundle import Bundle, before, plan, with_upper_case
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.cron_entries import given_at
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem, SpecError
from agent.jobspec.files import params
from agent.jobspec.instances import has_items, item_of, tasks_of, with_config
from agent.jobspec.intervals import interval_of
from agent.jobspec.partitions import family_of
from agent.jobspec.reads import Link, Reader, direct_read
from agent.jobspec.render.compile import Compiled, compile_instance
from agent.jobspec.render.for_each import items_of
from agent.jobspec.render.resources import Resources, run_resources, with_declared
from agent.jobspec.render.template_context import rfc3339
from agent.jobspec.template_lookups import Masked, TaskOutputs
from agent.jobspec.ticks import next_tick
from agent.jobspec.timeline import Timeline
from agent.jobspec.yaml_document import MappingNode, Node, Sequence
from agent.project.job_bundles import bundle_of
from agent.runtable.runs.gates import TICKS_MAX
from agent.testing.case import Address, Case, Expectation, Result, advised, in_folder, with_texts
from agent.testing.case_uploads import local_values
from agent.testing.comparison import written
from agent.testing.job_index import IndexedJob, JobIndex
from agent.testing.members import names_to_run
from agent.util.timestamps import milliseconds, moment

_OPEN_ITEM: Final = re.compile(r"\{\{[^}]*\.item\b")  # an action that reads the item
_JUST: Final = timedelta(microseconds=1)


def bundle_for(index: JobIndex, case: Case, folder: str) -> Bundle:
    """Return the bundle that a run of the test's job has. folder: that of the test.

    Raises SpecError, and PluginError for an unknown plugin.
    """
    job = index.job(case.job)
    given = given_at(job.spec, case.at) | {name: in_folder(text, folder) for name, text in case.with_.params.items()}
    values, _wrong = params.values(job.spec.params, {**given, **local_values(index, case, folder)})
    changes = {name: in_folder(text, folder) for name, text in case.with_.config.items()}
    spec = with_config(index.with_ticks(job.spec), changes)
    if spec.state:
        spec = replace(spec, state=spec.state | with_texts(case.with_.state, lambda text: in_folder(text, folder)))
    variables = {name: in_folder(text, folder) for name, text in case.with_.variables.items()}
    bundle = bundle_of(index.folder, job.source, spec, values)
    return replace(bundle, variables={**bundle.variables, **with_upper_case(variables)})


class Compilation:
    """The job of one test, rendered as far as the test asks for it, with `***` for secrets.

    Methods raise SpecError for texts that cannot be rendered, and ValueError for a window that cannot be computed.

    Args:
        index: the jobs of the project.
        case: the test. If its job is a family, the first member is rendered.
        folder: the path for `{{ .test.dir }}`.
    """

    def __init__(self, index: JobIndex, case: Case, folder: str) -> None:
        case = replace(case, job=names_to_run(index, case, case.job)[0])
        self._index = index
        self._case = case
        self._folder = folder
        self._secrets = Masked(frozenset(case.with_.secrets))
        self._job: IndexedJob = index.job(case.job)
        self._bundle = bundle_for(index, case, folder)
        self._instances: dict[str, Compiled] = {}
        self._items = cache(self._find_items)

    def parts(self, expectation: Expectation) -> list[Expectation]:
        """Return what is expected of a task with `for_each` once for each item, and any other expectation as it is.

        The task itself is compared if its items are not known, or if the test expects an action such as `{{ .item }}`.
        """
        address = expectation.address
        if address is None or _OPEN_ITEM.search(written(expectation.value)):
            return [expectation]
        return expectation.of_items(self.item_count(address.name) or 0)

    def value(self, expectation: Expectation) -> object:
        """Return the actual value for an expectation that needs no run."""
        if expectation.address is not None:
            return self._rendered(expectation.address, expectation.key)
        match expectation.key:
            case "window":
                window = interval_of(self._bundle, self._case.at)
                return {"start": rfc3339(window.start), "end": rfc3339(window.end)}
            case "ticks":
                node = expectation.value
                return self._ticks(len(node.items) if isinstance(node, Sequence) else 1)
            case "awaits":
                return self._all_awaited(expectation.value)
            case "sources":
                return list(self._resources.sources)
            case "destination":
                return self._resources.destination
        assert expectation.key == "problems", expectation.key
        return self.problems()

    def _rendered(self, address: Address, key: str) -> dict[str, str] | None:
        """Return the `config` or `assets` of an instance. None: it is of another job, or a task without items."""
        if address.job != self._case.job or self.item_count(address.name) == 0:
            return None
        compiled = self._instance(address.name)
        if key == "config":
            return {**compiled.environment, **compiled.secrets}
        return {path: data.decode(errors="replace") for path, data in compiled.files.items()}

    def problems(self) -> list[str]:
        """Return why instances of the job cannot be rendered."""
        found: dict[Problem, None] = {}
        for instance in plan(self._bundle):
            try:
                self._instance(instance.name)
                for number in range(len(self._items(instance.name) or ())):
                    self._instance(f"{instance.name}.{number}")
            except SpecError as error:
                found |= dict.fromkeys(error.problems)
        return [str(problem) for problem in found]

    def _instance(self, name: str) -> Compiled:
        if name not in self._instances:
            case = self._case
            instance, item = self._item(name)
            try:
                self._instances[name] = compile_instance(
                    self._bundle,
                    instance,
                    scheduled_at=case.at,
                    started_at=case.at,
                    secrets=self._secrets,
                    assets=self._job.source.file.assets,
                    outputs=self._outputs(instance),
                    item=item,
                )
            except SpecError as error:
                raise SpecError(map(self._placed, error.problems)) from error
        return self._instances[name]

    def _placed(self, problem: Problem) -> Problem:
        """Return a problem with its place in the files of the job, and with the advice for a test."""
        file = self._job.source.file
        found = relocate(problem, file.path, self._job.positions, tuple(file.assets))
        folder = self._job.source.folder
        found = folder.at_origin(found) if folder is not None else found
        return replace(found, message=advised(found.message, found.code, found.name))

    def _item(self, name: str) -> tuple[str, str | None]:
        """Return the instance to render, and its value if it is one of a task with `for_each`, such as `load.0`."""
        if (found := item_of(self._bundle.job, name)) is None:
            return name, None
        task, number = found
        items = self._items(found[0])
        if items is None:
            raise ValueError(f"`for_each` values are only known at run time, so {name} cannot be compiled")
        if number >= len(items):
            raise ValueError(f"{name} does not exist: {task} has {len(items)} `for_each` values")
        return task, items[number]

    def item_count(self, name: str) -> int | None:
        """Return the number of a task's values. None: as for `_find_items`, or the test gives too little for them."""
        try:
            return None if (items := self._items(name)) is None else len(items)
        except SpecError:  # an error only for a test that names an item, or `problems`
            return None

    def _find_items(self, name: str) -> tuple[str, ...] | None:
        """Return the values of a task, each as JSON. None: it has no `for_each`, or they are known only in a run."""
        if not has_items(self._bundle.job, name):
            return None
        try:
            return items_of(
                self._bundle, name, scheduled_at=self._case.at, started_at=self._case.at, outputs=self._outputs(name)
            )
        except SpecError as error:
            raise SpecError(map(self._placed, error.problems)) from error

    @cached_property
    def _given(self) -> dict[str, TaskOutputs] | None:
        """The outputs that the test gives. None: it gives none, and texts keep the actions that read them."""
        if not any(self._outputs_of(address.name) for address in self._case.given):
            return None
        return {planned.name: TaskOutputs(self._outputs_of(planned.name)) for planned in plan(self._bundle)}

    def _outputs_of(self, name: str) -> Mapping[str, object]:
        outputs: dict[str, object] = with_texts(self._result(name).outputs, lambda text: in_folder(text, self._folder))
        return outputs

    def _result(self, name: str) -> Result:
        """Return the last result that the test gives to an instance, or to its task if it is an item."""
        job = self._case.job
        given = self._case.given
        results = given.get(Address(job, name), given.get(Address(job, self._index.in_job(job, name))))
        return results[-1] if isinstance(results, tuple) else Result()

    def _outputs(self, instance: str) -> dict[str, TaskOutputs] | None:
        """Return the outputs that an instance can read. A task with `for_each` has the results of its items."""
        if self._given is None:
            return None
        tasks = (name for name in before(plan(self._bundle), instance) if self.item_count(name) is not None)
        return self._given | {name: TaskOutputs({}, results=tuple(self._results(name))) for name in tasks}

    def _results(self, task: str) -> Iterator[dict[str, object]]:
        for number, item in enumerate(self._items(task) or ()):
            name = f"{task}.{number}"
            code = self._result(name).exit_code
            skipping = tasks_of(self._bundle.job)[task].skip_exit_code
            state = "skipped" if code in skipping else "failed" if code else "success"
            outputs, left = ({}, self._outputs_of(name)) if code else (self._outputs_of(name), {})
            yield {"item": json.loads(item), "state": state, "outputs": outputs, "left": left}

    @cached_property
    def _resources(self) -> Resources:
        def of(name: str) -> Resources:
            assets = self._job.source.file.assets
            task = self._instance(name)
            return run_resources(self._bundle, task, self._case.at, self._secrets, assets, self._outputs(name))

        return with_declared(self._bundle, list(map(of, tasks_of(self._bundle.job))), self._case.at)

    def _ticks(self, count: int) -> list[str]:
        """Return the first ticks from the time of the test on: as many as expected, and at least one."""
        schedule = self._bundle.job.schedule
        at = next_tick(schedule, self._case.at - _JUST) if schedule.interval else None
        found: list[str] = []
        while at is not None and len(found) < max(count, 1):
            found.append(rfc3339(at))
            at = next_tick(schedule, at)
        return found

    def _all_awaited(self, expected: Node) -> dict[str, list[str] | None] | None:
        """Return the awaited ticks of the expected jobs. If none are expected, return all of them, or None."""
        if isinstance(expected, MappingNode):
            return {name: self._awaited(name) for name in expected.entries}
        return {name: ticks for name in sorted(self._index.names) if (ticks := self._awaited(name))} or None

    def _awaited(self, name: str) -> list[str] | None:
        """Return the ticks of another job that a run waits for, None if it does not wait for that job."""
        project = self._index.project
        written = {dependency.job.removeprefix(f"{project}/") for dependency in self._bundle.job.dependencies}
        if name not in written and f"{project}/{name}" not in self._index.upstreams(family_of(self._job.spec)):
            return None
        job = self._index.job(name)
        at_ms = milliseconds(self._case.at)
        spec = self._index.with_ticks(job.spec)
        try:
            above = DataWindows.of(bundle_of(self._index.folder, job.source, spec, {}))
            reader = Reader(DataWindows.of(self._bundle), {(project, name): Link(Timeline.of(spec.schedule), above)})
            ticks = direct_read(reader, (project, name), at_ms, TICKS_MAX).awaited
        except ValueError as error:
            raise ValueError(f"dependency {name}: {error}") from error
        return [rfc3339(moment(tick_ms)) for tick_ms in ticks]
