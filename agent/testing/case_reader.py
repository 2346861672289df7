"""The reader of `*.test.yaml`: from text to tests and all problems, each with its place."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from datetime import MAXYEAR, MINYEAR, UTC, datetime
from typing import Final

from agent.jobspec.errors import Position, Problem
from agent.jobspec.files.job import JOB_NAME
from agent.jobspec.files.json_values import as_json
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.files.partitions import check_keys
from agent.jobspec.files.state import read_state
from agent.jobspec.yaml_document import (
    Entry,
    MappingNode,
    Node,
    Problems,
    Scalar,
    Sequence,
    compose,
    is_null,
    kind_of,
    nearest,
    shorten,
)
from agent.project.environments import read_secrets
from agent.testing.case import (
    FILE,
    HTTP,
    TIMEOUT_S,
    Address,
    Case,
    Expectation,
    Given,
    Result,
    Scope,
    With,
    World,
    address_of,
)
from agent.testing.comparison import NUMBER, is_integer, time_of
from agent.testing.expected_values import COMPILED, COMPILED_INSTANCE, OF_INSTANCE, OF_RUN, OF_TEST, Check, check_text
from agent.util import dates
from prime._contract import BATCH_SIZE_MAX

VERSION: Final = 1
_KEYS: Final = ("job", "scope", "at", "with", "given", "expect", "skip", "timeout")  # of a test; also defaults for all
_MERGED: Final = {"with": 2, "given": 1, "expect": 1}  # mappings of defaults: how many levels are merged name by name
DEFAULT_AT: Final = datetime(2026, 1, 1, tzinfo=UTC)  # fixed, so that a test gives the same result on any day
NO_JOB: Final = "there is no job.yaml in this folder, so a test must name its job"
_CONSTANTS: Final = {"true": True, "false": False, "null": None, "~": None, "": None}


def parse_cases(
    text: str,
    file: str,
    jobs: Collection[str],
    own_job: str = "",
    no_job: str = NO_JOB,
    needs_time: Callable[[str], bool] = lambda _job: True,
) -> tuple[list[Case], list[Problem]]:
    """Return the tests of a file and its problems. Raises nothing.

    If there is an error, the tests are incomplete.

    Args:
        text: the content of the file.
        file: its name in problems.
        jobs: the names of all jobs of the project.
        own_job: the job in the folder of the file, "" if there is none.
        no_job: why there is none, for tests that name no job.
        needs_time: returns whether the tests of a job must set `at`.
    """
    problems = Problems()
    reading = Reading(problems)
    root = compose(text, file, problems)
    reader = Reader.of_document(root, file, reading)
    read_version(reader)
    entries = root.entries if isinstance(root, MappingNode) else {}
    defaults = {key: entry for key, entry in entries.items() if key in _KEYS}
    for key in _KEYS:
        reader.find(key)
    if not reader.nodes("tests"):
        reader.missing("tests", "a list of tests, each with `name` and `expect`")
    cases: dict[str, Case] = {}
    for index, node in enumerate(reader.nodes("tests")):
        key = f"tests[{index}]"
        if not isinstance(node, MappingNode):
            problems.add(node.position, key, f"expected a mapping, got {kind_of(node)}")
            continue
        whole = MappingNode(_with_defaults(defaults, node.entries), node.position)
        case = CaseReader(Reader(whole, node.position, reading, key, "tests[]"), file, jobs, own_job, reading).case(
            no_job, needs_time
        )
        case = _with_own(case, node.entries)
        if case.name in cases:
            line = cases[case.name].position.line
            problems.add(node.position, f"{key}.name", f"the name {shorten(case.name)} is already used on line {line}")
        cases.setdefault(case.name, case)
    reader.close()
    return list(cases.values()), _each_once(problems.listed())


def read_version(reader: Reader) -> None:
    """Check the version of a file of tests."""
    if not reader.has("version"):
        reader.missing("version", f"the version of this format is {VERSION}")
    reader.integer("version", 0, minimum=VERSION, maximum=VERSION)


def _with_own(case: Case, own: Mapping[str, Entry]) -> Case:
    """Return a test that knows which of its `given` and `expect` are its own. own: its keys without the defaults."""
    given, expect = (_entries_of(own, key) for key in ("given", "expect"))
    return replace(
        case,
        own_given={
            address_of(name, case.job): Scalar(name, plain=True, position=entry.position)
            for name, entry in given.items()
        },
        expect=tuple(replace(one, is_default=one.subject not in expect) for one in case.expect),
    )


def _entries_of(entries: Mapping[str, Entry], key: str) -> Mapping[str, Entry]:
    node = _as_state(entries[key].value) if key in entries else None
    return node.entries if isinstance(node, MappingNode) else {}


def _each_once(problems: Iterable[Problem]) -> list[Problem]:
    """Return the problems without repetitions: one of the defaults is found in each test."""
    return list({(found.line, found.column, found.message): found for found in problems}.values())


def _with_defaults(defaults: Mapping[str, Entry], own: Mapping[str, Entry]) -> dict[str, Entry]:
    entries = {**defaults, **own}
    for key in _MERGED.keys() & defaults.keys() & own.keys():
        values = defaults[key].value, own[key].value
        shared, special = map(_as_state, values) if key == "expect" else values
        entries[key] = Entry(own[key].position, _merged(shared, special, _MERGED[key]))
    return entries


def _merged(default: Node, own: Node, levels: int) -> Node:
    """Return a mapping with the names of two. Of a name in both, the test's own value counts."""
    if not levels or not isinstance(default, MappingNode) or not isinstance(own, MappingNode):
        return own
    entries = {**default.entries, **own.entries}
    for name in default.entries.keys() & own.entries.keys():
        entry = own.entries[name]
        entries[name] = Entry(entry.position, _merged(default.entries[name].value, entry.value, levels - 1))
    return MappingNode(entries, own.position)


def _as_state(node: Node) -> Node:
    """Return `{state: X}` for the short form `X`."""
    if isinstance(node, Scalar) and not is_null(node):
        return MappingNode({"state": Entry(node.position, node)}, node.position)
    return node


def value_of(node: Node) -> object:
    """Return a node as a value of JSON."""
    if isinstance(node, MappingNode):
        return {name: value_of(entry.value) for name, entry in node.entries.items()}
    if isinstance(node, Sequence):
        return [value_of(item) for item in node.items]
    if not node.plain:
        return node.text
    if node.text.lower() in _CONSTANTS:
        return _CONSTANTS[node.text.lower()]
    try:
        number = NUMBER(node.text)
    except ValueError:
        return node.text
    if is_integer(node.text):
        return int(number)
    return float(number) if math.isfinite(number) else node.text


class CaseReader:
    """Reads one test."""

    def __init__(self, reader: Reader, file: str, jobs: Collection[str], own_job: str, reading: Reading) -> None:
        self._reader = reader
        self._file = file
        self._jobs = jobs
        self._reading = reading
        self._job = reader.string("job", own_job, pattern=JOB_NAME, expected="the name of a job") or ""
        self._scope = reader.choice("scope", Scope, Scope.JOB)

    def case(self, no_job: str, needs_time: Callable[[str], bool]) -> Case:
        """Return the test. Parts with errors are left out. For the arguments, see `parse_cases`."""
        reader = self._reader
        if not self._job:
            reader.missing("job", no_job)
        elif self._job not in self._jobs:
            reader.problem("job", f"unknown job {shorten(self._job)}{nearest(self._job, self._jobs)}")
        case = Case(
            name=reader.required("name", "a name that describes the test"),
            file=self._file,
            position=reader.position(),
            job=self._job,
            scope=self._scope,
            at=self._time("at") if reader.has("at") or needs_time(self._job) else DEFAULT_AT,
            with_=self._with(reader.child("with")),
            given=self._given(reader.child("given")),
            expect=self._expect(),
            skip=reader.string("skip", ""),
            timeout_s=reader.duration("timeout", TIMEOUT_S),
            path=reader.path(""),
            positions=self._reading.positions,
        )
        reader.close()
        return case

    def _time(self, key: str) -> datetime:
        text = self._reader.string(key, "")
        try:
            at = time_of(dates.parse(text).isoformat())
        except (ValueError, OverflowError) as error:
            such = "the run's scheduled time, such as 2026-03-01T02:00:00Z"
            if text and not isinstance(error, dates.NoDate | OverflowError):
                self._reader.problem(key, f"{shorten(text)}: {error}")
            elif text:
                self._reader.problem(key, f"expected {such}, got {shorten(text)}")
            else:
                self._reader.missing(key, such)
            return datetime.min.replace(tzinfo=UTC)
        if not MINYEAR < at.year < MAXYEAR:  # windows and ticks lie before and after it
            self._reader.problem(key, f"expected a year from {MINYEAR + 1} to {MAXYEAR - 1}, got {shorten(text)}")
        return at

    # -- with ----------------------------------------------------------------------------------------------------------

    def _with(self, reader: Reader) -> With:
        values = With(
            params=_params(reader),
            config=reader.string_map("config"),
            variables=reader.string_map("variables"),
            secrets=read_secrets(reader.child("secrets")),
            files=reader.string_map("files"),
            environment=reader.string("environment", ""),
            state=read_state(reader),
            partitions=reader.strings("partitions"),
            batch=reader.integer("batch", 0, minimum=2, maximum=BATCH_SIZE_MAX),
        )
        if values.batch and self._scope is not Scope.JOB:
            reader.problem("batch", "is only valid for a single job; set `scope: job`")
        if values.partitions:
            check_keys(reader, values.partitions)
        self._check_paths(reader, "files", values.files)
        if values.files and self._scope is Scope.NONE:
            reader.problem("files", "has no effect with `scope: none`, which runs no tasks")
        reader.close()
        return values

    @staticmethod
    def _check_paths(reader: Reader, key: str, paths: Iterable[str]) -> None:
        """Report paths that lead out of the test's folder."""
        for path in paths:
            if path.startswith("/") or ".." in path.split("/"):
                reader.problem(key, f"{shorten(path)} is outside the test's folder; use a relative path without ..")

    # -- given ---------------------------------------------------------------------------------------------------------

    def _given(self, reader: Reader) -> dict[Address, Given]:
        found: dict[Address, Given] = {}
        for name in reader.names():
            address = self._address(reader, name)
            if address is None:
                reader.problem(name, f"unknown address {shorten(name)}{self._known(name)}")
            elif address.name.startswith(FILE):
                reader.problem(name, "is only valid in `expect`; put files in a result or in with.files")
            elif isinstance(reader.find(name), Scalar):
                found[address] = self._world(reader, name, address)
            elif not address.name or HTTP in address.name:
                reader.problem(name, "a result requires an instance; use JOB/INSTANCE, or /INSTANCE for the test's job")
            else:
                found[address] = self._results(reader, name)
        return found

    @staticmethod
    def _world(reader: Reader, name: str, address: Address) -> World:
        default = World.MET if HTTP in address.name else World.REAL
        word = reader.choice(name, World, default)
        if word is not World.REAL and not address.name:  # instances are checked later (`case_checks`)
            reader.problem(name, f"`{word}` is only valid for an HTTP dependency or a command; for a job, use `real`")
        return word

    def _results(self, reader: Reader, name: str) -> tuple[Result, ...]:
        node = reader.find(name)
        if node is None:
            return (Result(),)
        if isinstance(node, MappingNode):
            return (self.result(reader.child(name)),)
        results = tuple(self.result(item) for item in reader.children(name))
        if not results:
            reader.problem(name, "expected at least one result")
        return results

    def result(self, reader: Reader) -> Result:
        """Read the result of one attempt."""
        outputs = reader.find("outputs")
        if outputs is not None and not isinstance(outputs, MappingNode):
            reader.problem("outputs", f"expected a mapping of values, got {kind_of(outputs)}")
        result = Result(
            exit_code=reader.integer("exit_code", 0, maximum=255),
            output=reader.string("output", ""),
            errors=reader.string("errors", ""),
            outputs={name: value_of(entry.value) for name, entry in outputs.entries.items()}
            if isinstance(outputs, MappingNode)
            else {},
            files=reader.string_map("files"),
            takes_s=reader.duration("takes", 0.0, allow_zero=True),
        )
        self._check_paths(reader, "files", result.files)
        reader.close()
        return result

    # -- expect --------------------------------------------------------------------------------------------------------

    def _expect(self) -> tuple[Expectation, ...]:
        node = self._reader.find("expect")
        if node is None and self._scope is not Scope.NONE:
            node = Scalar("success", plain=True, position=self._reader.position())
        node = _as_state(node) if node is not None else None
        if not isinstance(node, MappingNode) or not node.entries:
            message = "checks nothing; add an expectation, such as `window` or `/INSTANCE`"
            self._reader.problem(
                "expect", message if node is None or isinstance(node, MappingNode) else "must be a mapping"
            )
            return ()
        found: list[Expectation] = []
        for name, entry in node.entries.items():
            self._reading.positions[self._path(name)] = entry.position
            if name in OF_TEST:
                found += self._value(None, name, name, entry, OF_TEST, COMPILED)
                continue
            address = self._address(self._reader, name)
            if address is None:
                self._add(entry.position, name, f"unknown key {shorten(name)}{self._known(name, OF_TEST)}")
            elif address.name.startswith(HTTP) or not (address.job or address.name):
                self._add(entry.position, name, f"{name} is only valid in `given`; name a job or an instance")
            elif address.name.startswith(FILE):
                check_text(entry.value, self._path(name), self._reading.problems)
                found.append(Expectation(address, "text", entry.value, name))
            else:
                found += self._values(address, name, entry)
        if self._scope is Scope.NONE:
            self._refuse_files(found)
        return tuple(found)

    def _values(self, address: Address, name: str, entry: Entry) -> list[Expectation]:
        """Return what is expected of a run or an instance. A single word is its state."""
        checks, compiled = (OF_INSTANCE, COMPILED_INSTANCE) if address.name else (OF_RUN, {})
        node = _as_state(entry.value)
        if not isinstance(node, MappingNode) or not node.entries:
            self._add(entry.position, name, "checks nothing; expected a state, or a mapping such as {attempts: 2}")
            return []
        found: list[Expectation] = []
        for key, value in node.entries.items():
            if key in checks:
                found += self._value(address, key, f"{name} {key}", value, checks, compiled)
            else:
                self._add(value.position, f"{name}.{key}", f"unknown key {shorten(key)}{nearest(key, checks)}")
        return found

    def _value(
        self,
        address: Address | None,
        key: str,
        label: str,
        entry: Entry,
        checks: Mapping[str, Check],
        compiled: Mapping[str, Check],
    ) -> list[Expectation]:
        """Check a value. compiled: the keys that need no run."""
        path = label.replace(" ", ".")
        if self._scope is Scope.NONE and key not in compiled:
            known = ", ".join(compiled) or "none"
            self._add(entry.position, path, f"requires a run, but `scope: none` only compiles; available here: {known}")
            return []
        checks[key](entry.value, self._path(path), self._reading.problems)
        return [Expectation(address, key, entry.value, label)]

    def _refuse_files(self, found: Iterable[Expectation]) -> None:
        for expectation in found:
            if expectation.address is not None and expectation.address.name.startswith(FILE):
                self._add(
                    expectation.value.position, expectation.label, "requires a run, but `scope: none` only compiles"
                )

    def _path(self, key: str) -> str:
        return f"{self._reader.path('expect')}.{key}"

    def _add(self, position: Position, key: str, message: str) -> None:
        self._reading.problems.add(position, self._path(key), message)

    # -- addresses -----------------------------------------------------------------------------------------------------

    def _address(self, reader: Reader, text: str) -> Address | None:
        """Return what a text names, or None if it is no address. Instances are checked later (`case_checks`)."""
        address = address_of(text, self._job)
        if address.name.startswith(FILE):
            self._check_paths(reader, text, [text.removeprefix(FILE)])
        if not address.job:
            return address
        return address if address.job in self._jobs and bool(address.name) is ("/" in text) else None

    def _known(self, text: str, keys: Iterable[str] = ()) -> str:
        """Return the end of a message about a wrong address, with the nearest of the keys and jobs."""
        job, slash, _name = text.partition("/")
        return f"; an address is JOB, JOB/INSTANCE or /INSTANCE{nearest(job, [*self._jobs, *(() if slash else keys)])}"


def _params(reader: Reader) -> dict[str, str]:
    """Return the params as a request has them. A list or a mapping is the value of a param of the type json."""
    node = reader.find("params")
    if not isinstance(node, MappingNode):
        return {} if node is None else reader.string_map("params")
    values = {name: entry.value for name, entry in node.entries.items()}
    if all(isinstance(value, Scalar) for value in values.values()):
        return reader.string_map("params")
    return {name: value.text if isinstance(value, Scalar) else as_json(value) for name, value in values.items()}
