"""The code of one version of a job, as named parts that can be compared and hashed (docs/design/code.md)."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from posixpath import basename, normpath
from typing import Final, NamedTuple

from agent.jobspec.bundle import instance_name
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import HookSpec, StepSpec, TaskSpec
from agent.jobspec.package_assets import CONSTRAINTS_ASSET, PINS_ASSET
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.requirements import declarations
from agent.jobspec.tables import dbt_models
from agent.service.jobs.code import prints
from agent.service.jobs.code.python_code import Imports, PythonFiles
from agent.service.jobs.code.python_modules import ANY, ModuleParser, Statement
from agent.service.jobs.code.sources import PYTHON, Sources
from agent.service.jobs.code.sql_layout import normalized_sql
from agent.service.jobs.code.versions import SQL, Version
from prime._contract import CALL
from prime._dag_contract import DAG_FILE, VALUES_FILE, DagDescription, source_of

_CHECKS: Final = "checks"
_GENERATED_ASSETS: Final = frozenset({DAG_FILE, VALUES_FILE, *dbt_models.ASSETS})
_LOCKED_PACKAGES: Final = frozenset({PINS_ASSET, CONSTRAINTS_ASSET})
_OF_PACKAGES: Final = re.compile(
    r"requirements[\w.-]*\.(?:txt|in)|(?:pyproject|uv)\.toml|(?:uv|poetry)\.lock|\.python-version"
    r"|packages\.yml|package-lock\.yml"
)
_WORD: Final = re.compile(r"[\w./*-]+")
_AIRFLOW_VARIABLE: Final = re.compile(r"""\bvar\.(?:value|json)\.(?:get\(\s*["'])?(\w+)""")
_JOBS_FILE: Final = "<jobs file>"  # replaces the path of the file that defines a function
_ALL_STEPS: Final = ""  # the only step in the fingerprint of a DAG, whose file defines all its steps


class Part(NamedTuple):
    """One piece of code.

    Attributes:
        path: its file; "" = it is a value of the spec, or a variable.
        name: such as `SHARE` in a file, or `config TABLE`; "" = the whole file.
    """

    path: str
    name: str = ""

    @property
    def label(self) -> str:
        """Its name for people, such as `SHARE in lib/rules.py`."""
        return " in ".join(filter(None, (self.name, self.path)))


class NormalForm(NamedTuple):
    """A part and its value as they are compared: without SQL layout or the location of the jobs file."""

    path: str
    name: str
    value: str


class Section:
    """Some parts, which steps and jobs can share. The value of a part is its text, or a hash if it is in a file."""

    def __init__(self, parts: Mapping[Part, str], forms: Mapping[Part, NormalForm] | None = None) -> None:
        """forms: for the parts that are not compared as they are."""
        self.parts = parts
        self.forms = {part: NormalForm(*part, value) for part, value in parts.items()}
        self.forms.update(forms or {})

    @cached_property
    def digest(self) -> str:
        """A hash of the normal forms of all parts."""
        return prints.digest_of(text for form in sorted(self.forms.values()) for text in form)

    @cached_property
    def legacy_digest(self) -> str:
        """A hash of all parts as they are."""
        return prints.digest_of(text for part in sorted(self.parts) for text in (*part, self.parts[part]))


class Fingerprint:
    """The code of a job: the sections of each step, or of its task."""

    def __init__(self, steps: Mapping[str, tuple[Section, ...]]) -> None:
        self._steps = steps

    def of_step(self, name: str) -> list[str]:
        """Return the hashes of the code of one step; none if the job lacks it."""
        return [section.digest for section in self._steps.get(name) or self._steps.get(_ALL_STEPS, ())]

    @cached_property
    def parts(self) -> dict[Part, str]:
        """All parts. A name that two steps need to a different extent has both values."""
        values: dict[Part, set[str]] = {}
        for section in {section for sections in self._steps.values() for section in sections}:
            for part, value in section.parts.items():
                values.setdefault(part, set()).add(value)
        return {part: "\n".join(sorted(texts)) for part, texts in values.items()}

    @cached_property
    def digest(self) -> bytes:
        """A hash of all code."""
        return bytes.fromhex(prints.digest_of(digest for name in sorted(self._steps) for digest in self.of_step(name)))

    @cached_property
    def legacy_digest(self) -> bytes:
        """The hash that 0.26.0 stored for this code."""
        sections = (section for name in sorted(self._steps) for section in self._steps[name])
        return bytes.fromhex(prints.digest_of(section.legacy_digest for section in sections))

    @cached_property
    def by_form(self) -> dict[NormalForm, Part]:
        """All parts, by their normal forms."""
        sections = dict.fromkeys(section for sections in self._steps.values() for section in sections)
        return {form: part for section in sections for part, form in section.forms.items()}


def changed_parts(old: Fingerprint, new: Fingerprint) -> list[Part]:
    """Return the parts that differ. Edited ones come first, because they usually cause the others to come and go."""
    parts = old.by_form | new.by_form
    different = {parts[form] for form in old.by_form.keys() ^ new.by_form.keys()}
    return sorted(different, key=lambda part: (part not in old.parts or part not in new.parts, part))


class Fingerprinter:
    """Finds the code of the jobs that have one set of files. It blocks, and remembers what it has parsed."""

    def __init__(self, sources: Sources, parser: ModuleParser) -> None:
        self.sources = sources
        self._parser = parser
        self._functions: dict[str, Section] = {}
        self._scripts: dict[tuple[frozenset[str], str], Section] = {}

    def of(self, version: Version, dag: DagDescription | None) -> Fingerprint:
        """Return the code of a job. dag: its description, if it runs a DAG."""
        if dag is not None:
            return Fingerprint({_ALL_STEPS: self._of_dag(version, dag)})
        common = [_values(version.param_values())]
        for hook in version.hooks_before_task:
            common += self._of_hook(version, hook)
        tasks = tasks_of(version.job)
        named = {name: self._named_by_config(version, task) for name, task in tasks.items()}
        named_by_any = frozenset().union(*named.values())
        of_packages = declarations(version.job)
        steps = {}
        for name, task in tasks.items():
            left_out = (named_by_any - named[name]) | of_packages
            steps[name] = (*common, *self._of_task(version, task, named[name] - of_packages, left_out))
        return Fingerprint(steps)

    # -- instances -----------------------------------------------------------------------------------------------------

    def _of_task(self, version: Version, task: TaskSpec, named: set[str], left_out: frozenset[str]) -> list[Section]:
        """Return the code of a task or a step.

        named: the files that it names. left_out: those that only others name, and the `requirements` files.
        """
        prefix = f"{task.instance}: " if isinstance(task, StepSpec) else ""
        step = step_kind(task.config)
        if step.kind is Kind.SPLIT:  # it is generated, and calls nothing
            return []
        if step.kind is Kind.FUNCTION:
            own_assets = set(self.sources.assets) - left_out - _LOCKED_PACKAGES
            data = {path for path in named | own_assets if not path.endswith(PYTHON)}
            files = [self._of_function(step.function), self._files(data)]
        else:
            files = [self._of_script(left_out, task.config.get("CHECKS", _CHECKS))]
        return [*files, *self._of_spec(version, task, prefix, files)]

    def _of_hook(self, version: Version, hook: HookSpec) -> list[Section]:
        """Return the code of a hook: its spec, and the files that this names."""
        files = self._files(self._named_by_config(version, hook))
        return [files, *self._of_spec(version, hook, f"hook {instance_name(version.job, hook)}: ", [files])]

    def _of_spec(self, version: Version, spec: TaskSpec | HookSpec, prefix: str, files: list[Section]) -> list[Section]:
        """Return the values of an instance, and the variables that these and the assets among its files name."""
        templates = version.templates(spec)
        for path in self.sources.assets:
            if any(Part(path) in section.parts for section in files):
                templates.append(self.sources.files[path].text)
        own = {Part("", prefix + name): text for name, text in version.spec_values(spec)}
        forms = {}
        for key, text in _normalized_config(version, spec, files).items():
            part = Part("", f"{prefix}config {key}")
            forms[part] = NormalForm(*part, text)
        return [Section(own, forms), _values(version.variable_values(version.variables_in(templates)))]

    def _of_dag(self, version: Version, dag: DagDescription) -> tuple[Section, ...]:
        """Return the code of a DAG. Its steps and params are generated, and differ between releases of prime."""
        folders = [source_of(dag["mounts"], folder) for folder in (dag["dags"], dag["plugins"]) if folder]
        roots = [*(f"{normpath(folder)}/" for folder in folders), *self.sources.package_roots]
        path = normpath(source_of(dag["mounts"], normpath(f"{dag['dags']}/{dag['file']}")))
        strings = set[str]()
        try:
            statements = PythonFiles(self.sources.python, self._parser, roots).of_file(path)
            files = self._of_statements(statements)
            strings.update(text for some in statements.values() for one in some for text in one.strings)
        except (*prints.UNPARSABLE, KeyError):  # KeyError: it is no Python file, as in a zip
            files = self._of_script(frozenset(), _CHECKS)
        texts = [self.sources.files[part.path].text for part in files.parts if not part.path.endswith(PYTHON)]
        names = strings.union(*map(_AIRFLOW_VARIABLE.findall, (*strings, *texts)))
        step = next(iter(tasks_of(version.job).values()))  # all steps have the config of their namespace
        names |= version.variables_in(version.templates(step))
        return files, _values(version.spec_values(step)), _values(version.variable_values(names))

    # -- files ---------------------------------------------------------------------------------------------------------

    def _of_function(self, function: str) -> Section:
        """Return the statements that a function needs, and the files that they name. In doubt, all files count."""
        if function not in self._functions:
            try:
                files = PythonFiles(self.sources.python, self._parser, self.sources.package_roots)
                statements = files.of_function(function, Imports.BY_NAME)
                section = self._of_statements(statements)
                path = files.path_of(function)
                if path is not None and not any(statement.reads_own_location for statement in statements[path]):
                    section = _without_location(section, path)
                self._functions[function] = section
            except prints.UNPARSABLE:
                self._functions[function] = self._of_script(frozenset(), _CHECKS)
        return self._functions[function]

    def _of_statements(self, by_file: Mapping[str, list[Statement]]) -> Section:
        """Return a part for each name that some statements set, and for each file that they name."""
        digests: dict[Part, list[str]] = {}
        named = set[str]()
        for path, statements in by_file.items():
            for statement in statements:
                if not prints.is_filler(statement.node):
                    name = min(statement.sets - {ANY, ""}, default="top level")
                    digests.setdefault(Part(path, name), []).append(statement.digest)
                    named |= self.sources.data_named_by(statement.strings)
        data = self._files(named)
        return Section({**{part: " ".join(some) for part, some in digests.items()}, **data.parts}, data.forms)

    def _of_script(self, left_out: frozenset[str], checks: str) -> Section:
        """Return all files but some, those in the folder of the checks, and those that only declare packages."""
        if (left_out, checks) not in self._scripts:
            of_checks = (f"{_CHECKS}/", f"{normpath(checks.strip())}/")
            paths = self.sources.files.keys() - left_out - _GENERATED_ASSETS - _LOCKED_PACKAGES
            code = (path for path in paths if not path.startswith(of_checks) and not _declares_packages(path))
            self._scripts[left_out, checks] = self._files(code)
        return self._scripts[left_out, checks]

    def _files(self, paths: Iterable[str]) -> Section:
        files = {Part(path): self.sources.files[path] for path in paths}
        forms = {part: NormalForm(*part, file.normalized_digest) for part, file in files.items()}
        return Section({part: file.digest for part, file in files.items()}, forms)

    def _named_by_config(self, version: Version, spec: TaskSpec | HookSpec) -> set[str]:
        """Return the files that the config of an instance names, also inside a command or an argument."""
        words = set[str]()
        for key, text in version.config(spec).items():
            words.update(paths_in(text))
            if key != CALL:
                words.add(text.strip())
        scripts = {normpath(word) for word in words} & self.sources.python.keys()
        return scripts | self.sources.data_named_by(words)


def paths_in(command: str) -> list[str]:
    """Return the words of a command or an argument that look like paths."""
    return [word for word in _WORD.findall(command) if _looks_like_path(word)]


def _without_location(section: Section, jobs_file: str) -> Section:
    """Return the code of a function in a form that stays equal when its file is moved or renamed."""
    moved = {part: form._replace(path=_JOBS_FILE) for part, form in section.forms.items() if part.path == jobs_file}
    return Section(section.parts, section.forms | moved)


def _normalized_config(version: Version, spec: TaskSpec | HookSpec, files: list[Section]) -> dict[str, str]:
    """Return the config values that have a normal form: a query, and a call of a function whose file can move."""
    config = spec.config
    if "QUERY" in config and version.plugin(spec).origin == SQL:
        return {"QUERY": normalized_sql(config["QUERY"])}
    if CALL in config and any(form.path == _JOBS_FILE for section in files for form in section.forms.values()):
        function = step_kind(config).function
        return {CALL: config[CALL].replace(json.dumps(function), function.partition(":")[2], 1)}
    return {}


def _values(values: Iterable[tuple[str, str]]) -> Section:
    return Section({Part("", name): text for name, text in values})


def _declares_packages(path: str) -> bool:
    return _OF_PACKAGES.fullmatch(basename(path)) is not None


def _looks_like_path(word: Collection[str]) -> bool:
    return "." in word or "/" in word
